// The first view: is all well, and what is not?

import { useSignal } from "@preact/signals";
import { Link } from "wouter-preact";
import { alerts, clusters } from "../api.ts";
import {
	Explanation,
	isProblem,
	ObjectLink,
	type Problem,
	problems,
	rank,
	StateBadge,
	stateWord,
	toneOf,
} from "../condition.tsx";
import { type Condition, ConditionState } from "../gen/warren/v1/condition_pb.ts";
import { EventObject } from "../gen/warren/v1/event_pb.ts";
import { ServiceKind } from "../gen/warren/v1/overview_pb.ts";
import { History } from "../history.tsx";
import { serviceTags } from "../service.ts";
import {
	allManagers,
	allNodes,
	allServices,
	allStacks,
	allVolumes,
	connected,
	rollouts,
	seesCluster,
	tick,
} from "../state.ts";
import { count } from "../text.ts";
import { For, Loaded, marked, Notices, Page, Panel, ServiceLink, Tags } from "../ui.tsx";
import { useMachines } from "../usage.tsx";
import { useAlertInputs } from "./alerts.tsx";
import { Machines } from "./machines.tsx";

// maxProblems limits how many problems the view shows at first.
const maxProblems = 8;

export function Overview() {
	const services = allServices.value.filter((s) => s.kind !== ServiceKind.JOB);
	return (
		<Page title="Overview">
			<Verdict />
			<div class="tiles">
				<Tile name="Services" of={services} />
				<Tile name="Stacks" of={allStacks.value} />
				<Tile name="Nodes" of={allNodes.value} />
				<Tile name="Managers" of={allManagers.value.flatMap((m) => m.manager ?? [])} />
				<Tile name="Volumes" of={allVolumes.value} />
			</div>
			<Problems />
			{seesCluster() && <Warnings />}
			<OtherAlerts />
			<Rollouts />
			{seesCluster() && <Usage />}
		</Page>
	);
}

function Usage() {
	const samples = useMachines();
	return (
		<>
			<Machines samples={samples} />
			<History object={EventObject.CLUSTER} name="" />
		</>
	);
}

// sentence returns a text such as "node m3 is down" or "3 services are degraded".
function sentence([first, ...others]: Problem[]): string {
	if (!first) return "";
	const { kind } = first;
	const [one, many] = first.condition.state === ConditionState.FAILED ? ["has", "have"] : ["is", "are"];
	const subject = others.length > 0 ? `${count(others.length + 1, kind)} ${many}` : `${kind} ${first.name} ${one}`;
	return `${subject} ${stateWord(first.condition)}`;
}

function Verdict() {
	const found = problems.value;
	const changing = allServices.value.filter((s) => s.condition?.state === ConditionState.CHANGING).length;
	let [tone, text] = ["good", "All is well"];
	if (found.length > 0) {
		const groups = new Map<string, Problem[]>();
		for (const p of found) {
			const key = `${p.kind} ${p.condition.state}`;
			groups.set(key, [...(groups.get(key) ?? []), p]);
		}
		tone = found.some((p) => toneOf(p.condition) === "bad") ? "bad" : "warn";
		text = [...groups.values()].map(sentence).join(", ");
	} else if (changing > 0) {
		[tone, text] = ["busy", `${count(changing, "service")} ${changing === 1 ? "is" : "are"} starting or changing`];
	}
	if (!connected.value) [tone, text] = ["quiet", `Last known: ${text}`];
	return (
		<p class={`verdict ${tone}`} role="status">
			{text.charAt(0).toUpperCase() + text.slice(1)}
		</p>
	);
}

// Tile shows how many objects of a kind are in each state.
function Tile({ name, of }: { name: string; of: { condition?: Condition }[] }) {
	if (of.length === 0) return null;
	const states = [...new Set(of.map((o) => o.condition?.state ?? 0))]
		.map((state) => ({ state }))
		.sort((a, b) => rank(b) - rank(a));
	return (
		<Link href={`/${name.toLowerCase()}`} class="tile">
			<span>{name}</span>
			<span>
				<strong>{of.filter((o) => !isProblem(o.condition)).length}</strong> of {of.length} OK
			</span>
			<span class="parts">
				{states.map((c) => {
					const n = of.filter((o) => o.condition?.state === c.state).length;
					return <i key={c.state} class={toneOf(c)} style={`flex:${n}`} title={`${n} ${stateWord(c)}`} />;
				})}
			</span>
		</Link>
	);
}

function Problems() {
	const all = useSignal(false);
	// A degraded service that stands below its cause would only repeat it.
	const listed = new Set(
		problems.value
			.filter((p) => p.object === EventObject.SERVICE)
			.flatMap((p) => p.condition.affected.filter((a) => a.state === ConditionState.DEGRADED).map((a) => a.name)),
	);
	const first = problems.value
		.filter((p) => p.object !== EventObject.SERVICE || !listed.has(p.name))
		.slice(0, maxProblems);
	const shown = all.value ? problems.value : first;
	if (shown.length === 0) return null;
	const more = shown.length < problems.value.length && (
		<button
			type="button"
			class="copy"
			onClick={() => {
				all.value = true;
			}}
		>
			Show all {problems.value.length}
		</button>
	);
	return (
		<Panel title="Needs attention" aside={more}>
			<ul class="problems">
				{shown.map(({ kind, object, name, condition }) => (
					<li key={`${object} ${name}`}>
						<div>
							<h3 class="head">
								<small>{kind}</small> <ObjectLink object={object} name={name} />
							</h3>
							<p class="head">
								<StateBadge of={condition} /> {condition.since && <For since={condition.since} />}
							</p>
						</div>
						<div>
							<Explanation of={condition} />
						</div>
					</li>
				))}
			</ul>
		</Panel>
	);
}

function Rollouts() {
	if (rollouts.value.length === 0) return null;
	return (
		<Panel title="Updates under way">
			<ul class="rollouts">
				{rollouts.value.map((s) => (
					<li key={s.id}>
						<span>
							<ServiceLink name={s.name} /> <Tags of={serviceTags(s)} />
						</span>
						<progress max={s.progress?.desired || 1} value={s.progress?.updated} aria-label={s.name} />
						<span>
							{s.progress?.updated} of {s.progress?.desired}
						</span>
					</li>
				))}
			</ul>
		</Panel>
	);
}

// Warnings shows what `warrenctl cluster info` warns about. No stream reports this.
const Warnings = () => (
	<Loaded load={() => clusters.getCluster({})} inputs={[tick.value, allManagers.value]} quiet>
		{(c) => (
			<>
				{c.managersReachable < c.managers.length && (
					<p class="notice">
						{c.managersReachable} of {c.managers.length} managers can be reached; the cluster needs {c.quorum}.
					</p>
				)}
				<Notices texts={c.notices} />
			</>
		)}
	</Loaded>
);

// OtherAlerts shows the alerts that are not about a condition, such as a certificate that expires.
function OtherAlerts() {
	// Managers of earlier versions do not list alerts.
	const listed = (signal: AbortSignal) =>
		alerts.listAlerts({}, { signal }).then(
			(r) => r.alerts,
			() => [],
		);
	return (
		<Loaded load={listed} inputs={useAlertInputs()} quiet>
			{(list) =>
				list
					.filter((a) => !a.state)
					.slice(0, maxProblems)
					.map((a) => (
						<p key={a.key} class="notice">
							<Link href="/alerts">Alert</Link>: {marked(a.problem)}
						</p>
					))
			}
		</Loaded>
	);
}
