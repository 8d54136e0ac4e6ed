// The first view: is all well, and what is not?
import { useSignal } from "@preact/signals";
import { useEffect, useMemo, useRef } from "preact/hooks";
import { Link, useLocation } from "wouter-preact";
import { clusters } from "../api.ts";
import { EventObject } from "../gen/warren/v1/event_pb.ts";
import type { NodeSummary, TaskSummary } from "../gen/warren/v1/overview_pb.ts";
import { RolloutState } from "../gen/warren/v1/service_pb.ts";
import { nodeState, serviceState, taskState } from "../service.ts";
import { allNodes, allServices, changing, rollouts, taskCount, tasksByNode, tick, troubled } from "../state.ts";
import { bytes, count, hue } from "../text.ts";
import { Badge, Loaded, NodeLink, Notices, Page, Panel, ServiceLink } from "../ui.tsx";
import { Usage } from "../usage.tsx";
import { Why } from "../why.tsx";

// maxProblems limits how many problems are explained at once.
const maxProblems = 10;

export function Overview() {
	const { services, nodes } = troubled.value;
	const problems = services.length + nodes.length;
	const busy = changing.value.length;
	const [, navigate] = useLocation();
	// A Link for each of 10,000 tasks would take a second.
	const open = (e: MouseEvent) => {
		const task = (e.target as Element).closest("a.task");
		if (!task || e.ctrlKey || e.metaKey || e.altKey || e.shiftKey) return;
		e.preventDefault();
		navigate(task.getAttribute("href") ?? "/");
	};
	const [tone, verdict] = problems
		? ["bad", `${count(problems, "thing")} need${problems === 1 ? "s" : ""} attention`]
		: busy
			? ["busy", `${count(busy, "service")} ${busy === 1 ? "is" : "are"} starting or changing`]
			: ["good", "All is well"];
	return (
		<Page title="Overview">
			<p class={`verdict ${tone}`} role="status">
				{verdict}
				<small>
					{count(allServices.value.length, "service")}, {count(taskCount.value, "task")},{" "}
					{count(allNodes.value.length, "node")}
				</small>
			</p>
			<Warnings />
			{problems > 0 && (
				<Panel title="Needs attention">
					<ul class="problems">
						{nodes.slice(0, maxProblems).map((n) => (
							<li key={n.id}>
								<h3>
									<NodeLink name={n.hostname} /> <Badge tone="bad">{nodeState(n)[1]}</Badge>
								</h3>
								<Why object={EventObject.NODE} name={n.id} state={n} />
							</li>
						))}
						{services.slice(0, maxProblems).map((s) => (
							<li key={s.id}>
								<h3>
									<ServiceLink name={s.name} /> <Badge tone="bad">{serviceState(s)[1]}</Badge>
								</h3>
								<Why object={EventObject.SERVICE} name={s.id} state={s.progress?.reason} />
							</li>
						))}
					</ul>
					{services.length > maxProblems && <Link href="/services?q=stuck">Show all {services.length}</Link>}
				</Panel>
			)}
			{rollouts.value.length > 0 && (
				<Panel title="Updates under way">
					<ul class="rollouts">
						{rollouts.value.map((s) => (
							<li key={s.id}>
								<span>
									<ServiceLink name={s.name} />{" "}
									{s.rollout === RolloutState.WAITING && <Badge tone="busy">waits for promotion</Badge>}
								</span>
								<progress max={s.progress?.desired || 1} value={s.progress?.updated} aria-label={s.name} />
								<span>
									{s.progress?.updated} of {s.progress?.desired}
								</span>
							</li>
						))}
					</ul>
				</Panel>
			)}
			<Usage />
			<Panel title="Machines" aside={<span class="quiet">A box is a task, a colour is a service.</span>}>
				{/* biome-ignore lint/a11y/noStaticElementInteractions lint/a11y/useKeyWithClickEvents: the links inside can be used with the keyboard */}
				<div class="machines" onClick={open}>
					{allNodes.value.map((n) => (
						<Machine key={n.id} node={n} tasks={tasksByNode.value.get(n.id) ?? none} />
					))}
				</div>
			</Panel>
		</Page>
	);
}

const none: TaskSummary[] = [];

// boxesPerLine and lineHeight estimate how high a machine is before its tasks are drawn.
const boxesPerLine = 10;
const lineHeight = 1.3; // in rem

// Machine shows a node's tasks as boxes: the colour belongs to the service, the width to the memory.
// It draws them when the user scrolls near: 10,000 boxes would take half a second.
function Machine({ node, tasks }: { node: NodeSummary; tasks: TaskSummary[] }) {
	const near = useSignal(false);
	const box = useRef<HTMLElement>(null);
	useEffect(() => {
		const observer = new IntersectionObserver(
			(entries) => {
				if (!entries.some((e) => e.isIntersecting)) return;
				near.value = true;
				observer.disconnect();
			},
			{ rootMargin: "50%" },
		);
		observer.observe(box.current as HTMLElement);
		return () => observer.disconnect();
	}, []);
	const shown = near.value ? tasks : none;
	const boxes = useMemo(() => shown.map(drawTask), [shown]);
	const [tone, state] = nodeState(node);
	const height = `${lineHeight * Math.ceil(tasks.length / boxesPerLine)}rem`;
	return (
		<article class={`machine ${tone}`} ref={box}>
			<h3>
				<NodeLink name={node.hostname} /> {state !== "ready" && <Badge tone={tone}>{state}</Badge>}
			</h3>
			<p class="quiet">
				{count(tasks.length, "task")}, {bytes(node.memoryBytes)}
			</p>
			{/* Thousands of links would be in the way of the keyboard. The machine's page has the same ones. */}
			<div class="tasks" aria-hidden="true" style={near.value ? undefined : `min-height:${height}`}>
				{boxes}
			</div>
		</article>
	);
}

function drawTask(t: TaskSummary) {
	const service = t.name.slice(0, t.name.lastIndexOf("."));
	const [tone, word] = taskState(t);
	return (
		// biome-ignore lint/a11y/useAnchorContent: screen readers do not see the boxes
		<a
			key={t.id}
			href={`/services/${service}`}
			class={`task ${tone}`}
			style={`--hue:${hue(service)};--size:${Math.max(1, Math.round(Math.sqrt(Number(t.memoryBytes) / 2 ** 26)))}`}
			title={`${t.name}: ${word}`}
			tabIndex={-1}
		/>
	);
}

// Warnings shows what `warrenctl cluster info` warns about. Its answer changes with the time: a leader
// needs a while to miss a manager, and no stream reports this.
function Warnings() {
	return (
		<Loaded load={() => clusters.getCluster({})} inputs={[tick.value, troubled.value.nodes.length]}>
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
}
