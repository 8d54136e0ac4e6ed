// Objects that change rarely: their lists are loaded when the view opens.
import { useSignal } from "@preact/signals";
import { Link } from "wouter-preact";
import { Act } from "../act.tsx";
import { all, message, networks, routes, schedules, secrets } from "../api.ts";
import { rank, StateBadge } from "../condition.tsx";
import { useChanges } from "../events.tsx";
import { EventObject } from "../gen/warren/v1/event_pb.ts";
import type { CheckNetworkResponse } from "../gen/warren/v1/network_pb.ts";
import { type RouteEntry, RouteScheme } from "../gen/warren/v1/route_pb.ts";
import { ScheduleService } from "../gen/warren/v1/schedule_pb.ts";
import { SecretKind } from "../gen/warren/v1/secret_pb.ts";
import { allServices, findService, seesCluster } from "../state.ts";
import { Table } from "../table.tsx";
import { millis, moment, word } from "../text.ts";
import { Age, Failure, Loaded, marked, Notices, Page, ServiceLink, Site } from "../ui.tsx";
import { RunState } from "./objects.tsx";

export function Schedules() {
	const changes = useChanges(EventObject.SCHEDULE);
	return (
		<Page title="Schedules">
			<Loaded
				load={() =>
					all(
						(pageToken) => schedules.listSchedules({ pageToken }),
						(p) => p.schedules,
					)
				}
				inputs={[changes]}
			>
				{(list) => (
					<Table
						items={list}
						id={(s) => s.meta?.id ?? ""}
						text={(s) => s.spec?.name ?? ""}
						empty="No schedules."
						columns={[
							{
								name: "Name",
								cell: (s) => <Link href={`/schedules/${s.spec?.name}`}>{s.spec?.name}</Link>,
								sort: (s) => s.spec?.name ?? "",
							},
							{ name: "When", cell: (s) => <code>{s.spec?.cron}</code> },
							{
								name: "Next run",
								cell: (s) => (s.nextAt ? moment(s.nextAt) : "paused"),
								sort: (s) => millis(s.nextAt),
							},
							{
								name: "Last run",
								sort: (s) => -millis(s.runs.at(-1)?.startedAt),
								text: true,
								cell: (s) => {
									const last = s.runs.at(-1);
									if (!last) return "";
									return (
										<>
											<RunState of={last} /> <Age of={last.endedAt ?? last.startedAt} /> ago
											{last.message && `: ${last.message}`}
										</>
									);
								},
							},
							{
								name: "",
								cell: (s) => (
									<Act
										title={`Run ${s.spec?.name} now`}
										command={`warrenctl schedule run ${s.spec?.name}`}
										method={ScheduleService.method.runSchedule}
										request={{ name: s.spec?.name }}
									>
										Run now
									</Act>
								),
							},
						]}
					/>
				)}
			</Loaded>
		</Page>
	);
}

export function Networks() {
	return (
		<Page title="Networks">
			<Loaded
				load={() =>
					all(
						(pageToken) => networks.listNetworks({ pageToken }),
						(p) => p.networks,
					)
				}
				inputs={[]}
			>
				{(list) => (
					<Table
						items={list}
						id={(n) => n.network?.meta?.id ?? ""}
						text={(n) => n.network?.spec?.name ?? ""}
						empty="No networks."
						columns={[
							{
								name: "Name",
								cell: (n) => <Link href={`/networks/${n.network?.spec?.name}`}>{n.network?.spec?.name}</Link>,
								sort: (n) => n.network?.spec?.name ?? "",
							},
							{ name: "Internal", cell: (n) => (n.network?.spec?.internal ? "yes" : "no") },
							{ name: "Services", cell: (n) => n.serviceCount, number: true },
						]}
					/>
				)}
			</Loaded>
			{seesCluster() && <Check />}
		</Page>
	);
}

// Check shows how long packets take between all pairs of nodes.
function Check() {
	const rows = useSignal<CheckNetworkResponse[] | undefined>(undefined);
	const error = useSignal("");
	const run = async () => {
		rows.value = [];
		try {
			for await (const m of networks.checkNetwork({ count: 1 })) {
				if (m.nodeId) rows.value = [...rows.value, m].sort((a, b) => a.hostname.localeCompare(b.hostname));
			}
		} catch (reason) {
			error.value = message(reason);
		}
	};
	return (
		<section class="panel">
			<header>
				<h2>Between the nodes</h2>
				<button type="button" onClick={run}>
					Check the connections
				</button>
			</header>
			{error.value && <Failure text={error.value} />}
			{rows.value && (
				<div class="scroll">
					<table class="matrix">
						<thead>
							<tr>
								<th scope="col">from \ to</th>
								{rows.value.map((r) => (
									<th key={r.nodeId} scope="col">
										{r.hostname}
									</th>
								))}
							</tr>
						</thead>
						<tbody>
							{rows.value.map((r) => (
								<tr key={r.nodeId}>
									<th scope="row">{r.hostname}</th>
									{rows.value?.map((to) => {
										const ping = r.pings.find((p) => p.nodeId === to.nodeId);
										if (r.nodeId === to.nodeId) return <td key={to.nodeId} />;
										const lost = r.error || !ping || ping.received < ping.sent;
										return (
											<td key={to.nodeId} class={lost ? "bad" : "good"} title={r.error || ping?.error}>
												{lost ? "lost" : `${(Number(ping?.average?.nanos ?? 0) / 1e6).toFixed(1)} ms`}
											</td>
										);
									})}
								</tr>
							))}
						</tbody>
					</table>
				</div>
			)}
		</section>
	);
}

// routeMode returns who answers the requests of a route before its tasks, or instead of them.
function routeMode({ route, maintenance }: RouteEntry) {
	const auth = route?.forwardAuth;
	if (maintenance) return "maintenance";
	if (route?.redirect) return `redirect to ${route.redirect.to}`;
	return auth ? `auth by ${auth.backend?.service || auth.url || auth.middlewares.join(", ")}` : "";
}

export function Routes() {
	const changes = useChanges(EventObject.SERVICE);
	const serving = allServices.value.map((s) => `${s.id} ${s.progress?.serving} ${s.condition?.state}`).join();
	return (
		<Page title="Routes">
			<Loaded load={() => routes.listRoutes({})} inputs={[changes, serving]}>
				{(list) => (
					<>
						<Notices texts={list.notices} />
						<Table
							items={list.routes}
							id={(r) => `${r.route?.host}${r.route?.path}`}
							text={(r) => `${r.route?.host} ${r.serviceName}`}
							empty="No routes. Add one: warrenctl service update --route shop.example.com SERVICE"
							columns={[
								{
									name: "Address",
									cell: ({ route: r }) =>
										r && <Site url={`${r.scheme === RouteScheme.HTTP ? "http" : "https"}://${r.host}${r.path}`} />,
									sort: (r) => `${r.route?.host}${r.route?.path}`,
								},
								{
									name: "Service",
									cell: (r) => (r.serviceId ? <ServiceLink name={r.serviceName} /> : r.serviceName),
									sort: (r) => r.serviceName,
								},
								{
									name: "Condition",
									cell: (r) => <StateBadge of={findService(r.serviceId)?.condition} />,
									sort: (r) => rank(findService(r.serviceId)?.condition),
								},
								{ name: "Tasks", cell: (r) => !r.route?.redirect && r.serving, number: true },
								{ name: "Mode", cell: routeMode, sort: routeMode },
								{
									name: "Certificate",
									cell: ({ certificate: c }) => c?.expiresAt && `${c.issuer}, until ${moment(c.expiresAt)}`,
									sort: (r) => millis(r.certificate?.expiresAt),
								},
								{ name: "Problem", cell: (r) => r.problem && marked(r.problem), text: true },
							]}
						/>
					</>
				)}
			</Loaded>
		</Page>
	);
}

export function Secrets() {
	const load = (kind: SecretKind) =>
		all(
			(pageToken) => secrets.listSecrets({ kind, pageToken }),
			(p) => p.secrets,
		);
	return (
		<Page title="Secrets and configs">
			<Loaded load={async () => [...(await load(SecretKind.SECRET)), ...(await load(SecretKind.CONFIG))]} inputs={[]}>
				{(list) => (
					<Table
						items={list}
						id={(s) => s.secret?.meta?.id ?? ""}
						text={(s) => s.secret?.spec?.name ?? ""}
						empty="No secrets or configs."
						columns={[
							{
								name: "Name",
								sort: (s) => s.secret?.spec?.name ?? "",
								cell: ({ secret }) => (
									<Link
										href={`/${secret?.spec?.kind === SecretKind.CONFIG ? "configs" : "secrets"}/${secret?.spec?.name}`}
									>
										{secret?.spec?.name}
									</Link>
								),
							},
							{ name: "Kind", cell: (s) => word(SecretKind, s.secret?.spec?.kind ?? 0) },
							{ name: "Versions", cell: (s) => s.secret?.versions.length, number: true },
							{ name: "Services", cell: (s) => s.serviceCount, number: true },
						]}
					/>
				)}
			</Loaded>
		</Page>
	);
}
