import { conditionColumn, problemsFirst, stateWord } from "../condition.tsx";
import { ConditionState } from "../gen/warren/v1/condition_pb.ts";
import { ServiceKind, type ServiceSummary } from "../gen/warren/v1/overview_pb.ts";
import { running, serviceTags } from "../service.ts";
import { allServices } from "../state.ts";
import { Table } from "../table.tsx";
import { bytes, word } from "../text.ts";
import { Image, Page, ServiceLink, Site } from "../ui.tsx";
import { useServices } from "../usage.tsx";

const searchText = (s: ServiceSummary) =>
	[
		s.name,
		s.stack,
		s.image,
		stateWord(s.condition),
		word(ServiceKind, s.kind),
		...serviceTags(s),
		...s.ports,
		...s.routes,
	].join(" ");

const Addresses = ({ of: s }: { of: ServiceSummary }) => (
	<div class="lines">
		{s.routes.map((url) => (
			<Site key={url} url={url} />
		))}
		{s.ports.length > 0 && <span>{s.ports.join(", ")}</span>}
	</div>
);

export function ServiceTable(props: { services: ServiceSummary[]; empty: string; name?: string }) {
	const used = useServices();
	return (
		<Table
			items={problemsFirst(props.services)}
			name={props.name}
			id={(s) => s.id}
			text={searchText}
			empty={props.empty}
			columns={[
				{ name: "Name", cell: (s) => <ServiceLink name={s.name} />, sort: (s) => s.name },
				conditionColumn(serviceTags),
				{
					name: "Tasks",
					cell: (s) => s.condition?.state !== ConditionState.COMPLETED && `${running(s)}/${s.progress?.desired}`,
					sort: running,
					number: true,
				},
				{
					name: "Processors",
					cell: (s) => used.get(s.id)?.processors.toFixed(2),
					sort: (s) => used.get(s.id)?.processors ?? 0,
					number: true,
				},
				{
					name: "Memory",
					cell: (s) => used.has(s.id) && bytes(used.get(s.id)?.memory ?? 0),
					sort: (s) => used.get(s.id)?.memory ?? 0,
					number: true,
				},
				{
					name: "Routes and ports",
					cell: (s) => s.routes.length + s.ports.length > 0 && <Addresses of={s} />,
					sort: (s) => s.routes[0] ?? s.ports[0] ?? "",
				},
				{ name: "Image", cell: (s) => <Image name={s.image} />, sort: (s) => s.image, text: true },
			]}
		/>
	);
}

export function Services() {
	const services = allServices.value.filter((s) => s.kind !== ServiceKind.JOB);
	return (
		<Page title="Services">
			<ServiceTable
				services={services}
				empty="No services yet. Deploy a Compose file: warrenctl stack deploy -c compose.yaml"
			/>
		</Page>
	);
}

export function Jobs() {
	const jobs = allServices.value.filter((s) => s.kind === ServiceKind.JOB);
	return (
		<Page title="Jobs">
			<ServiceTable services={jobs} empty="No jobs. Run one: warrenctl job run IMAGE" />
		</Page>
	);
}
