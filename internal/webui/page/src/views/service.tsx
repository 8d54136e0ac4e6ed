// One service or job: tasks, output, revisions, events.

import { signal } from "@preact/signals";
import { useMemo } from "preact/hooks";
import { Link } from "wouter-preact";
import { Act } from "../act.tsx";
import { services, tasks } from "../api.ts";
import { Changes, composeFile, Yaml } from "../compose.tsx";
import { AffectedBy, Status, TaskBadge } from "../condition.tsx";
import { Events, useChanges } from "../events.tsx";
import type { TaskSpec } from "../gen/warren/v1/container_pb.ts";
import { EventObject } from "../gen/warren/v1/event_pb.ts";
import { Protocol } from "../gen/warren/v1/network_pb.ts";
import { ServiceKind, type ServiceSummary } from "../gen/warren/v1/overview_pb.ts";
import { RouteService } from "../gen/warren/v1/route_pb.ts";
import { type RevisionEntry, RolloutState, ServiceService } from "../gen/warren/v1/service_pb.ts";
import { type TaskEntry, TaskState } from "../gen/warren/v1/task_pb.ts";
import { History } from "../history.tsx";
import { Logs } from "../logs.tsx";
import { chosenImage, running, serviceTags, taskFacts, taskState } from "../service.ts";
import { findService, may, tasksByService } from "../state.ts";
import { Table } from "../table.tsx";
import { millis, quote, word } from "../text.ts";
import { Age, Badge, Copy, Facts, Image, Loaded, marked, NodeLink, Page, Panel, Site } from "../ui.tsx";
import { usageColumns, useTasks } from "../usage.tsx";
import { MoreCauses } from "../why.tsx";

const tabs = { "": "Tasks", logs: "Logs", revisions: "Revisions", events: "Events", settings: "Settings" };

export function ServicePage({ name, tab = "" }: { name: string; tab?: string }) {
	const s = findService(name);
	if (!s) return <Page title={name}>There is no service {name}.</Page>;
	return (
		<Page
			title={s.name}
			kind={s.kind === ServiceKind.JOB ? "Job" : "Service"}
			aside={<Actions key={s.id} service={s} />}
		>
			<Status of={s.condition} tags={serviceTags(s)}>
				<AffectedBy object={EventObject.SERVICE} name={s.name} />
			</Status>
			<MoreCauses object={EventObject.SERVICE} name={s.id} condition={s.condition} />
			<Details service={s} />
			<nav class="tabs" aria-label="Parts">
				{Object.entries(tabs).map(([key, title]) => (
					<Link
						key={key}
						href={`/services/${s.name}${key && `/${key}`}`}
						aria-current={tab === key ? "page" : undefined}
					>
						{title}
					</Link>
				))}
			</nav>
			{tab === "" && <Tasks service={s} />}
			{tab === "logs" && <Logs target={{ case: "service", value: s.id }} name={s.name} />}
			{tab === "revisions" && <Revisions service={s} />}
			{tab === "events" && <Events about={{ services: [s.id] }} />}
			{tab === "settings" && <Settings service={s} />}
		</Page>
	);
}

function Tasks({ service }: { service: ServiceSummary }) {
	return (
		<>
			<History object={EventObject.SERVICE} name={service.name} web={service.routes.length > 0} />
			<TaskTable service={service} />
		</>
	);
}

function TaskTable({ service }: { service: ServiceSummary }) {
	const used = useTasks({ service: service.id });
	return (
		<Loaded
			load={(signal) => tasks.listTasks({ service: service.id }, { signal })}
			inputs={[tasksByService.value.get(service.id)]}
		>
			{(list) => (
				<Table
					items={list.tasks.toSorted((a, b) => ended(a) - ended(b))}
					name="tasks"
					id={(t) => t.task?.meta?.id ?? ""}
					text={(t) => `${taskName(t)} ${t.nodeHostname} ${taskState(taskFacts(t))[1]}`}
					empty="No tasks."
					columns={[
						{
							name: "Task",
							cell: (t) => <Link href={`/tasks/${t.task?.meta?.id}`}>{taskName(t)}</Link>,
							sort: taskName,
						},
						{ name: "State", cell: (t) => <TaskBadge of={taskFacts(t)} />, sort: (t) => taskState(taskFacts(t))[1] },
						{
							name: "For",
							cell: (t) => !t.nodeDown && <Age of={t.task?.status?.since} />,
							sort: (t) => -millis(t.task?.status?.since),
						},
						{
							name: "Node",
							cell: (t) => t.nodeHostname && <NodeLink name={t.nodeHostname} />,
							sort: (t) => t.nodeHostname,
						},
						...usageColumns(used, (t: TaskEntry) => t.task?.meta?.id ?? ""),
						{ name: "Starts", cell: (t) => t.task?.status?.attempt, number: true },
						{
							name: "Message",
							cell: ({ task }) => {
								const text = task?.status?.message || task?.status?.error;
								return text && marked(text);
							},
							text: true,
						},
					]}
				/>
			)}
		</Loaded>
	);
}

// ended returns 1 for tasks that have ended. Tables show them last.
const ended = (t: TaskEntry) => ((t.task?.status?.state ?? 0) >= TaskState.COMPLETE ? 1 : 0);

export const taskName = (t: TaskEntry) => `${t.task?.serviceName}.${t.task?.slot || t.nodeHostname}`;

// Details shows what the service runs, and where it can be reached.
function Details({ service }: { service: ServiceSummary }) {
	return (
		<Loaded
			load={(signal) => services.getService({ ref: service.id }, { signal })}
			inputs={[service.id, service.revision, service.progress?.converged, service.ports.join()]}
		>
			{({ entry }) => (
				<Facts
					facts={[
						["Tasks", `${running(service)} of ${service.progress?.desired}`],
						["Image", <Image key="image" name={service.image} />],
						["Stack", service.stack && <Link href={`/stacks/${service.stack}`}>{service.stack}</Link>],
						["Routes", service.routes.map((url) => <Site key={url} url={url} />)],
						[
							"Ports on every node",
							entry?.service?.endpoint?.ports
								.filter((p) => p.published)
								.map((p) => `${p.published} → ${p.target}/${word(Protocol, p.protocol)}`)
								.join(", "),
						],
						["Address in the cluster", entry?.service?.endpoint?.vip],
						["IPv6 address in the cluster", entry?.ipv6Address],
						[
							"Networks",
							entry?.service?.spec?.networks.map((n) => (
								<Link key={n.network} href={`/networks/${n.network}`}>
									{n.network}
								</Link>
							)),
						],
					]}
				/>
			)}
		</Loaded>
	);
}

function Settings({ service }: { service: ServiceSummary }) {
	const load = async (signal: AbortSignal) => {
		const spec = (await services.getService({ ref: service.id }, { signal })).entry?.service?.spec;
		return composeFile(service.stack, { services: spec ? [spec] : [] }, signal);
	};
	return (
		<Loaded load={load} inputs={[service]}>
			{(text) => (
				<Panel title="As a Compose file" aside={<Copy text={text} />}>
					<Yaml text={text} />
				</Panel>
			)}
		</Loaded>
	);
}

function Revisions({ service }: { service: ServiceSummary }) {
	return (
		<Loaded
			load={(signal) => services.listRevisions({ ref: service.id }, { signal })}
			inputs={[service.id, service.revision]}
		>
			{({ revisions }) => (
				<ol class="revisions panel">
					{revisions
						.toSorted((a, b) => Number((b.revision?.number ?? 0n) - (a.revision?.number ?? 0n)))
						.map((r, i, all) => (
							<Revision key={r.revision?.number} entry={r} before={all[i + 1]} of={service} />
						))}
				</ol>
			)}
		</Loaded>
	);
}

function Revision({ entry, before, of }: { entry: RevisionEntry; before?: RevisionEntry; of: ServiceSummary }) {
	const [r, service] = [entry.revision, of.name];
	const spec = ({ revision }: RevisionEntry) => ({ services: [{ name: service, task: revision?.task }] });
	return (
		<li>
			<h2>
				Revision {String(r?.number)} {entry.current && <Badge tone="good">current</Badge>}{" "}
				{r?.failure && <Badge tone="bad">failed</Badge>}
			</h2>
			<p class="quiet">
				<Age of={r?.meta?.createdAt} /> ago{r?.writtenBy && ` by ${r.writtenBy}`}, {entry.running} running
			</p>
			{r?.failure && <p>{r.failure}</p>}
			{before && <Changes key={before.revision?.number} stack={of.stack} before={spec(before)} after={spec(entry)} />}
			{!entry.current && (
				<Act
					title={`Roll back to revision ${r?.number}`}
					command={`warrenctl service rollback ${service} ${r?.number}`}
					method={ServiceService.method.rollBackService}
					request={{ ref: service, revision: r?.number }}
				>
					Roll back to this
				</Act>
			)}
		</li>
	);
}

// useField returns the value of a field. What the user has typed stays until the current value changes.
// An effect must not reset the field: effects run after the field is shown, when the user may have typed.
function useField<T>(current: T) {
	return useMemo(() => signal(current), [current]);
}

// Maintenance is the button that starts or ends the maintenance page.
function Maintenance({ service }: { service: ServiceSummary }) {
	const ref = service.name;
	const changes = useChanges(EventObject.SERVICE);
	return (
		<Loaded load={(signal) => services.getService({ ref: service.id }, { signal })} inputs={[service.id, changes]}>
			{({ entry }) => {
				const on = entry?.service?.maintenance !== undefined;
				return (
					<Act
						title={on ? "End the maintenance" : "Show the maintenance page"}
						command={`warrenctl route maintenance ${on ? "off" : "on"} ${ref}`}
						method={RouteService.method.setMaintenance}
						request={on ? { ref } : { ref, maintenance: {} }}
					>
						{on ? "End maintenance" : "Maintenance"}
					</Act>
				);
			}}
		</Loaded>
	);
}

function Actions({ service: s }: { service: ServiceSummary }) {
	const ref = s.name;
	const scaling = useField(s.progress?.desired ?? 0);
	const image = useField(s.image);
	const chosen = chosenImage(s.image, image.value);
	if (!may(ServiceService.method.updateService)) return null;
	return (
		<>
			{s.routes.length > 0 && <Maintenance service={s} />}
			{s.rollout === RolloutState.WAITING && (
				<Act
					title={`Promote ${ref}`}
					command={`warrenctl service promote ${ref}`}
					method={ServiceService.method.promoteRollout}
					request={{ ref }}
				>
					Promote
				</Act>
			)}
			{s.rollout === RolloutState.PAUSED && (
				<Act
					title="Resume the update"
					command={`warrenctl service resume ${ref}`}
					method={ServiceService.method.resumeRollout}
					request={{ ref }}
				>
					Resume
				</Act>
			)}
			{s.rollout === RolloutState.RUNNING && (
				<Act
					title="Pause the update"
					command={`warrenctl service pause ${ref}`}
					method={ServiceService.method.pauseRollout}
					request={{ ref }}
				>
					Pause
				</Act>
			)}
			{s.kind === ServiceKind.REPLICATED && (
				<span class="pair">
					<input
						type="number"
						min={0}
						aria-label="Replicas"
						value={scaling.value}
						onInput={(e) => {
							scaling.value = e.currentTarget.valueAsNumber || 0;
						}}
					/>
					<Act
						title={`Scale to ${scaling.value}`}
						command={`warrenctl service scale ${ref}=${scaling.value}`}
						method={ServiceService.method.scaleService}
						request={{ ref, replicas: scaling.value }}
					>
						Scale
					</Act>
				</span>
			)}
			<span class="pair">
				<input
					aria-label="Image"
					value={image.value}
					onInput={(e) => {
						image.value = e.currentTarget.value;
					}}
				/>
				<Act
					title="Update the image"
					command={`warrenctl service update --image ${quote(chosen)} ${ref}`}
					method={ServiceService.method.updateService}
					request={() =>
						change(s.id, (spec) => {
							if (spec.container) spec.container = { ...spec.container, image: chosen };
						})
					}
					disabled={chosen === s.image || !chosen}
				>
					Update
				</Act>
			</span>
			<Act
				title="Restart all tasks"
				command={`warrenctl service update --force ${ref}`}
				method={ServiceService.method.updateService}
				request={() =>
					change(s.id, (spec) => {
						spec.force++;
					})
				}
			>
				Restart
			</Act>
		</>
	);
}

// change returns the request that changes the task template of a service.
async function change(ref: string, edit: (spec: TaskSpec) => void) {
	const service = (await services.getService({ ref })).entry?.service;
	const spec = service?.spec;
	if (!spec?.task) return { ref };
	const task = { ...spec.task };
	edit(task);
	// A digest that the user has typed suspends automatic updates, as in warrenctl.
	const image = task.container?.image ?? "";
	const pins = image.includes("@") && image !== spec.task.container?.image;
	const autoUpdate = spec.autoUpdate && pins ? { ...spec.autoUpdate, pinnedImage: image } : spec.autoUpdate;
	return { ref, version: service?.meta?.version, spec: { ...spec, task, autoUpdate } };
}
