// The map of the cluster: each machine with its use, and the services that run on it.
import { useSignal } from "@preact/signals";
import { useEffect, useMemo, useRef } from "preact/hooks";
import { Link } from "wouter-preact";
import { problemsFirst, StateBadge, toneOf } from "../condition.tsx";
import type { NodeSummary, TaskSummary } from "../gen/warren/v1/overview_pb.ts";
import type { NodeUsage } from "../gen/warren/v1/system_pb.ts";
import { nodeRole, nodeTags, taskState } from "../service.ts";
import { allNodes, collator, taskCount, tasksByNode } from "../state.ts";
import { count } from "../text.ts";
import { Age, Meter, NodeLink, Panel, Tags, type Tone } from "../ui.tsx";
import { type Samples, shares, usageOf } from "../usage.tsx";

const none: TaskSummary[] = [];

// maxChips limits the names on a machine. Its own view lists all tasks.
const maxChips = 16;

export function Machines({ samples }: { samples: Samples }) {
	return (
		<Panel title="Machines" aside={<span class="quiet">{count(taskCount.value, "task")}</span>}>
			{allNodes.value.length === 0 && <p class="empty">No nodes yet. Add a machine: warrenctl machine add root@HOST</p>}
			<div class="machines">
				{problemsFirst(allNodes.value).map((n) => (
					<Machine key={n.id} node={n} tasks={tasksByNode.value.get(n.id) ?? none} usage={usageOf(samples.get(n.id))} />
				))}
			</div>
		</Panel>
	);
}

// Machine draws its content when the user scrolls near: that of 500 machines would take half a second.
function Machine({ node, tasks, usage }: { node: NodeSummary; tasks: TaskSummary[]; usage?: NodeUsage }) {
	const near = useSignal(false);
	const box = useRef<HTMLElement>(null);
	useEffect(() => {
		const observer = new IntersectionObserver(
			(entries) => {
				if (!entries.some((e) => e.isIntersecting)) return;
				near.value = true;
				observer.disconnect();
			},
			{ rootMargin: "300%" },
		);
		observer.observe(box.current as HTMLElement);
		return () => observer.disconnect();
	}, []);
	const shown = near.value ? tasks : none;
	const chips = useMemo(() => drawChips(shown), [shown]);
	const tone = toneOf(node.condition);
	return (
		<article class={`machine ${tone}`} ref={box}>
			<h3 class="head">
				<NodeLink name={node.hostname} /> {tone !== "good" && <StateBadge of={node.condition} />}
				<Tags of={[nodeRole(node), ...nodeTags(node)]} />
			</h3>
			<div class="meters">
				{tone === "bad" ? (
					<p>
						Down for <Age of={node.condition?.since} />
					</p>
				) : (
					near.value &&
					usage &&
					Object.entries(shares).map(([name, share]) => <Meter key={name} name={name} share={share([usage])} />)
				)}
			</div>
			<p class="chips">{tasks.length > 0 ? chips : <span class="quiet">No tasks</span>}</p>
		</article>
	);
}

// drawChips shows the tasks of a service that are in the same state as one name. Problems come first.
function drawChips(tasks: TaskSummary[]) {
	const groups = new Map<string, { service: string; tone: Tone; state: string; dead: boolean; n: number }>();
	for (const t of tasks) {
		const service = t.name.slice(0, t.name.indexOf("."));
		const [tone, state] = taskState(t);
		const key = `${service} ${state}`;
		groups.set(key, { service, tone, state, dead: t.nodeDown, n: (groups.get(key)?.n ?? 0) + 1 });
	}
	const sorted = [...groups].sort(
		([a, x], [b, y]) => Number(x.tone === "good") - Number(y.tone === "good") || collator.compare(a, b),
	);
	return [
		...sorted.slice(0, maxChips).map(([key, g]) => (
			<Link key={key} href={`/services/${g.service}`} class={`chip task ${g.tone}${g.dead ? " dead" : ""}`}>
				<span>{g.service}</span>
				{g.n > 1 && <small>×{g.n}</small>}
				{g.tone !== "good" && <small>{g.state}</small>}
			</Link>
		)),
		sorted.length > maxChips && (
			<span key="more" class="quiet">
				and {sorted.length - maxChips} more
			</span>
		),
	];
}
