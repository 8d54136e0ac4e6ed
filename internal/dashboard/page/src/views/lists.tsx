// Objects that change rarely: their lists are loaded when the view opens.
import { useSignal } from "@preact/signals";
import { Link } from "wouter-preact";
import { Act } from "../act.tsx";
import { networks, routes, schedules, secrets, stacks, volumes } from "../api.ts";
import { Diff, lines } from "../diff.tsx";
import { Events, useChanges } from "../events.tsx";
import { EventObject } from "../gen/warren/v1/event_pb.ts";
import type { CheckNetworkResponse } from "../gen/warren/v1/network_pb.ts";
import { ScheduleService } from "../gen/warren/v1/schedule_pb.ts";
import { SecretKind } from "../gen/warren/v1/secret_pb.ts";
import { ServiceSpecSchema } from "../gen/warren/v1/service_pb.ts";
import { type StackDeploy, StackService, type StackSpec, StackSpecSchema } from "../gen/warren/v1/stack_pb.ts";
import { allServices } from "../state.ts";
import { bytes, moment, word } from "../text.ts";
import { Age, Badge, Failure, Loaded, message, Notices, Page, Panel, ServiceLink, Site, Table } from "../ui.tsx";
import { RunState } from "./objects.tsx";
import { ServiceTable } from "./services.tsx";

const links = (names: string[]) => names.map((n, i) => [i > 0 && ", ", <ServiceLink key={n} name={n} />]);

// all loads every page of a list.
async function all<P extends { nextPageToken: string }, T>(
	load: (pageToken: string) => Promise<P>,
	items: (page: P) => T[],
) {
	const found: T[] = [];
	for (let token = ""; ; ) {
		const page = await load(token);
		found.push(...items(page));
		token = page.nextPageToken;
		if (!token) return found;
	}
}

export function Stacks() {
	const ready = allServices.value.map((s) => `${s.id} ${s.progress?.converged}`).join();
	return (
		<Page title="Stacks">
			<Loaded
				load={() =>
					all(
						(pageToken) => stacks.listStacks({ pageToken }),
						(p) => p.stacks,
					)
				}
				inputs={[ready]}
			>
				{(list) => (
					<Table
						items={list}
						id={(s) => s.stack?.meta?.id ?? ""}
						text={(s) => s.stack?.meta?.id ?? ""}
						empty="No stacks yet. Deploy a Compose file: warrenctl stack deploy -c compose.yaml"
						columns={[
							{ name: "Name", cell: (s) => <Link href={`/stacks/${s.stack?.meta?.id}`}>{s.stack?.meta?.id}</Link> },
							{
								name: "State",
								cell: (s) => (
									<Badge tone={s.converged === s.serviceCount ? "good" : "busy"}>
										{s.converged} of {s.serviceCount} ready
									</Badge>
								),
							},
							{ name: "Deploys", cell: (s) => String(s.stack?.deploy), number: true },
						]}
					/>
				)}
			</Loaded>
		</Page>
	);
}

export function StackPage({ name }: { name: string }) {
	const changes = useChanges(EventObject.STACK);
	return (
		<Page title={name} kind="Stack">
			<ServiceTable
				services={allServices.value.filter((s) => s.stack === name)}
				empty={`The stack ${name} has no services.`}
				stack
			/>
			<Panel title="Deploys">
				<Loaded load={(signal) => stacks.listStackDeploys({ name }, { signal })} inputs={[name, changes]}>
					{({ deploys }) => (
						<ol class="revisions">
							{deploys.map((d, i) => (
								<Deploy key={String(d.number)} deploy={d} before={deploys[i + 1]} current={i === 0} />
							))}
						</ol>
					)}
				</Loaded>
			</Panel>
			<Panel title="Events">
				<Events about={{ objects: [EventObject.STACK] }} name={name} />
			</Panel>
		</Page>
	);
}

function Deploy({ deploy: d, before, current }: { deploy: StackDeploy; before?: StackDeploy; current: boolean }) {
	return (
		<li>
			<h3>
				Deploy {String(d.number)} {current && <Badge tone="good">current</Badge>}
			</h3>
			<p class="quiet">
				<Age of={d.meta?.createdAt} /> ago by {d.by}
				{d.rollbackOf > 0 && `, with the content of deploy ${d.rollbackOf}`}
			</p>
			{before && <Changes before={before.spec} after={d.spec} />}
			{!current && (
				<Act
					title={`Roll back to deploy ${d.number}`}
					command={`warrenctl stack rollback ${d.stack} --to ${d.number}`}
					method={StackService.method.rollBackStack}
					request={{ name: d.stack, deploy: d.number }}
				>
					Roll back to this
				</Act>
			)}
		</li>
	);
}

// Changes shows what a deploy has changed: first in each service, then in the rest of the stack.
function Changes({ before, after }: { before?: StackSpec; after?: StackSpec }) {
	const find = (spec: StackSpec | undefined, name: string) => spec?.services.find((s) => s.name === name);
	const names = new Set([before, after].flatMap((spec) => spec?.services.map((s) => s.name) ?? []));
	const rest = (spec: StackSpec | undefined) => lines(StackSpecSchema, spec && { ...spec, services: [] });
	return (
		<>
			{[...names].map((name) => {
				const [old, next] = [lines(ServiceSpecSchema, find(before, name)), lines(ServiceSpecSchema, find(after, name))];
				return (
					old !== next && (
						<div key={name}>
							<ServiceLink name={name} />
							<Diff before={old} after={next} />
						</div>
					)
				);
			})}
			<Diff before={rest(before)} after={rest(after)} />
		</>
	);
}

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
							{ name: "Name", cell: (s) => <Link href={`/schedules/${s.spec?.name}`}>{s.spec?.name}</Link> },
							{ name: "When", cell: (s) => <code>{s.spec?.cron}</code> },
							{
								name: "Next run",
								cell: (s) => (s.nextAt ? moment(s.nextAt) : "paused"),
							},
							{
								name: "Last run",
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

export function Volumes() {
	return (
		<Page title="Volumes">
			<Loaded
				load={() =>
					all(
						(pageToken) => volumes.listVolumes({ pageToken }),
						(p) => p.volumes,
					)
				}
				inputs={[]}
			>
				{(list) => (
					<Table
						items={list}
						id={(v) => v.volume?.meta?.id ?? ""}
						text={(v) => `${v.volume?.spec?.name} ${v.services.join(" ")}`}
						empty="No volumes."
						columns={[
							{
								name: "Name",
								cell: (v) => <Link href={`/volumes/${v.volume?.spec?.name}`}>{v.volume?.spec?.name}</Link>,
							},
							{ name: "Driver", cell: (v) => v.volume?.spec?.driver || "local" },
							{
								name: "Data on",
								cell: (v) =>
									v.copies
										.map((c) => `${c.hostname}${c.sizeBytes === undefined ? "" : ` (${bytes(c.sizeBytes)})`}`)
										.join(", "),
							},
							{ name: "Used by", cell: (v) => links(v.services) },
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
						empty="No networks."
						columns={[
							{
								name: "Name",
								cell: (n) => <Link href={`/networks/${n.network?.spec?.name}`}>{n.network?.spec?.name}</Link>,
							},
							{ name: "Services", cell: (n) => n.serviceCount, number: true },
						]}
					/>
				)}
			</Loaded>
			<Check />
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
					Check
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

export function Routes() {
	const changes = useChanges(EventObject.SERVICE);
	const serving = allServices.value.map((s) => `${s.id} ${s.progress?.serving}`).join();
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
									cell: (r) => r.route && <Site host={r.route.host} path={r.route.path} />,
								},
								{ name: "Service", cell: (r) => (r.serviceId ? <ServiceLink name={r.serviceName} /> : r.serviceName) },
								{ name: "Tasks", cell: (r) => r.serving, number: true },
								{
									name: "Certificate",
									cell: ({ certificate: c }) => c?.expiresAt && `${c.issuer}, until ${moment(c.expiresAt)}`,
								},
								{ name: "Problem", cell: (r) => r.problem, text: true },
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
