// Shows the conditions that the managers send: whether an object works, why not, and what helps.
import { computed } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { Link } from "wouter-preact";
import { type Condition, ConditionState } from "./gen/warren/v1/condition_pb.ts";
import { EventObject } from "./gen/warren/v1/event_pb.ts";
import { ServiceKind } from "./gen/warren/v1/overview_pb.ts";
import { type TaskFacts, taskState } from "./service.ts";
import { allAddresses, allManagers, allNodes, allServices, allStacks, allVolumes, findService } from "./state.ts";
import type { Column } from "./table.tsx";
import { word } from "./text.ts";
import { Badge, For, marked, Remedy, Tags, type Tone } from "./ui.tsx";

const tones: Partial<Record<ConditionState, Tone>> = {
	[ConditionState.WORKING]: "good",
	[ConditionState.CHANGING]: "busy",
	[ConditionState.DEGRADED]: "warn",
	[ConditionState.DOWN]: "bad",
	[ConditionState.FAILED]: "bad",
};
const worstFirst = [
	ConditionState.DOWN,
	ConditionState.FAILED,
	ConditionState.DEGRADED,
	ConditionState.CHANGING,
	ConditionState.WORKING,
	ConditionState.COMPLETED,
	ConditionState.UNSPECIFIED,
];

type State = { state: ConditionState; stopped?: boolean } | undefined;

export const toneOf = (c: State): Tone => (c?.stopped ? "quiet" : (tones[c?.state ?? 0] ?? "quiet"));
export const stateWord = (c: State) => (c?.stopped ? "stopped" : word(ConditionState, c?.state ?? 0));
export const isProblem = (c: State) => toneOf(c) === "bad" || toneOf(c) === "warn";
// rank is the sort key of a condition: the worst comes first.
export const rank = (c: State) => worstFirst.indexOf(c?.stopped ? ConditionState.COMPLETED : (c?.state ?? 0));

// problemsFirst sorts a list. Other objects keep their order, so that rows do not jump during updates.
export function problemsFirst<T extends { condition?: Condition }>(items: T[]): T[] {
	const key = ({ condition: c }: T) => (isProblem(c) ? rank(c) : worstFirst.length);
	return items.toSorted((a, b) => key(a) - key(b));
}

export const StateBadge = ({ of }: { of: State }) =>
	of?.state ? <Badge tone={toneOf(of)}>{stateWord(of)}</Badge> : null;

export function TaskBadge({ of }: { of: TaskFacts }) {
	const [tone, text] = taskState(of);
	return <Badge tone={tone}>{text}</Badge>;
}

// pages are the views of the kinds of objects.
const pages: Partial<Record<EventObject, string>> = {
	[EventObject.NODE]: "nodes",
	[EventObject.SERVICE]: "services",
	[EventObject.STACK]: "stacks",
	[EventObject.NETWORK]: "networks",
	[EventObject.SECRET]: "secrets",
	[EventObject.CONFIG]: "configs",
	[EventObject.VOLUME]: "volumes",
	[EventObject.SCHEDULE]: "schedules",
};

// pathOf returns the address of an object's view, or "" if it has none.
export function pathOf(object: EventObject, name: string): string {
	if (object === EventObject.MANAGER) return "/managers";
	if (object === EventObject.ADDRESS) return "/addresses";
	return pages[object] ? `/${pages[object]}/${encodeURIComponent(name)}` : "";
}

export function ObjectLink({ object, name }: { object: EventObject; name: string }) {
	const path = pathOf(object, name);
	return path ? <Link href={path}>{name}</Link> : name;
}

const chip = (a: { object: EventObject; name: string; state: ConditionState }) => (
	<Link key={`${a.object} ${a.name}`} href={pathOf(a.object, a.name)} class={`chip ${toneOf(a)}`}>
		{a.object !== EventObject.SERVICE && `${word(EventObject, a.object)} `}
		{a.name} <small>{stateWord(a)}</small>
	</Link>
);

// AffectedBy links the objects whose conditions name an object as affected.
export function AffectedBy({ object, name }: { object: EventObject; name: string }) {
	const causes = problems.value.filter((p) => p.condition.affected.some((a) => a.object === object && a.name === name));
	if (causes.length === 0) return null;
	return (
		<p class="chips affected">
			<span class="quiet">Affected by</span>
			{causes.map((p) => chip({ ...p, state: p.condition.state }))}
		</p>
	);
}

// Affected lists the objects that are down or degraded with another one.
export function Affected({ of: c }: { of: Pick<Condition, "affected" | "affectedCount"> }) {
	if (c.affected.length === 0) return null;
	return (
		<p class="chips affected">
			<span class="quiet">Affects</span>
			{c.affected.map(chip)}
			{c.affectedCount > c.affected.length && <span class="quiet">and {c.affectedCount - c.affected.length} more</span>}
		</p>
	);
}

// Explanation shows the reason and the remedy of a condition, and what else it affects.
export const Explanation = ({ of: c }: { of: Condition }) => (
	<>
		{c.reason && <p class="reason">{marked(c.reason)}</p>}
		{c.remedy && <Remedy text={c.remedy} />}
		<Affected of={c} />
	</>
);

// Status is the first thing in the view of an object.
export function Status({
	of: c,
	tags = [],
	children,
}: {
	of?: Condition;
	tags?: string[];
	children?: ComponentChildren;
}) {
	if (!c) return null;
	return (
		<section class={`status ${toneOf(c)}`} aria-label="Condition">
			<p class="head">
				<StateBadge of={c} /> <Tags of={tags} /> {c.since && <For since={c.since} />}
			</p>
			<Explanation of={c} />
			{children}
		</section>
	);
}

// conditionColumn is the column of a list that shows the state, and the reason of a problem.
export function conditionColumn<T extends { condition?: Condition }>(tags?: (item: T) => string[]): Column<T> {
	return {
		name: "Condition",
		text: true,
		sort: (item) => rank(item.condition),
		cell: (item) => {
			const c = item.condition;
			return (
				<>
					<p class="head">
						<StateBadge of={c} /> <Tags of={tags?.(item) ?? []} /> {isProblem(c) && c?.since && <For since={c.since} />}
					</p>
					{c?.reason && (
						<p class="brief" title={c.reason}>
							{marked(c.reason)}
						</p>
					)}
				</>
			);
		},
	};
}

export interface Problem {
	kind: string; // such as node or job
	object: EventObject;
	name: string;
	condition: Condition;
}

const kindOf = (object: EventObject, name: string) =>
	object === EventObject.SERVICE && findService(name)?.kind === ServiceKind.JOB ? "job" : word(EventObject, object);

// problems are the objects that need attention. Machines come first, because they are the likely cause of
// the rest. Among the others, the worst come first, and of these the ones that affect most.
export const problems = computed(() => {
	const of = (object: EventObject, items: { name: string; condition?: Condition }[]): Problem[] =>
		items.flatMap(({ name, condition }) =>
			condition && isProblem(condition) ? [{ kind: kindOf(object, name), object, name, condition }] : [],
		);
	const byRank = ({ condition: a }: Problem, { condition: b }: Problem) =>
		rank(a) - rank(b) || b.affectedCount - a.affectedCount;
	const nodes = allNodes.value.map((n) => ({ name: n.hostname, condition: n.condition }));
	const managers = allManagers.value.map(({ manager: m }) => ({
		name: m?.hostname || m?.id || "",
		condition: m?.condition,
	}));
	const addresses = allAddresses.value.map(({ entry: e }) => ({
		name: e?.address?.meta?.id ?? "",
		condition: e?.condition,
	}));
	// If all services of a stack work, its problem is a commit or its repository.
	const stacks = allStacks.value.filter((s) => s.git && !s.condition?.affectedCount);
	return [
		...[...of(EventObject.NODE, nodes), ...of(EventObject.MANAGER, managers)].sort(byRank),
		...of(EventObject.ADDRESS, addresses).sort(byRank),
		...[...of(EventObject.SERVICE, allServices.value), ...of(EventObject.VOLUME, allVolumes.value)].sort(byRank),
		...of(EventObject.STACK, stacks),
	];
});
