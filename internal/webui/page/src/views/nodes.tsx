import { Link } from "wouter-preact";
import { Act } from "../act.tsx";
import { nodes } from "../api.ts";
import { conditionColumn, problemsFirst, Status, stateWord, TaskBadge, toneOf } from "../condition.tsx";
import { Events } from "../events.tsx";
import { EventObject } from "../gen/warren/v1/event_pb.ts";
import { NodeAvailability, NodeService, type NodeSpec } from "../gen/warren/v1/node_pb.ts";
import type { NodeSummary, TaskSummary } from "../gen/warren/v1/overview_pb.ts";
import { History } from "../history.tsx";
import { nodeRole, nodeTags, taskState } from "../service.ts";
import { allNodes, allVolumes, collator, tasksByNode } from "../state.ts";
import { type Column, Table } from "../table.tsx";
import { bytes, count, millis } from "../text.ts";
import { Age, Facts, Meter, NodeLink, Page, Panel } from "../ui.tsx";
import { shares, usageColumns, usageOf, useMachines, useTasks } from "../usage.tsx";
import { MoreCauses } from "../why.tsx";

const processors = (n: NodeSummary) => count(Number(n.nanoCpus) / 1e9, "core");

export function Nodes() {
	const samples = useMachines();
	const use = (name: keyof typeof shares, size: (n: NodeSummary) => string): Column<NodeSummary> => {
		const share = (n: NodeSummary) => {
			const usage = toneOf(n.condition) !== "bad" && usageOf(samples.get(n.id));
			return usage ? shares[name]([usage]) : -1;
		};
		const cell = (n: NodeSummary) => (
			<div class="lines">
				{share(n) >= 0 && <Meter share={share(n)} />}
				<small class="quiet">{size(n)}</small>
			</div>
		);
		return { name, cell, sort: (n) => -share(n) };
	};
	const diskSize = (n: NodeSummary) => {
		const size = usageOf(samples.get(n.id))?.totalDiskBytes;
		return size ? bytes(size) : "";
	};
	return (
		<Page title="Nodes">
			<Table
				items={problemsFirst(allNodes.value)}
				id={(n) => n.id}
				text={(n) =>
					[
						n.hostname,
						n.addr,
						stateWord(n.condition),
						nodeRole(n),
						n.manager && "manager",
						n.agentVersion,
						...nodeTags(n),
					]
						.filter(Boolean)
						.join(" ")
				}
				empty="No nodes yet. Add a machine: warrenctl machine add root@HOST"
				columns={[
					{ name: "Name", cell: (n) => <NodeLink name={n.hostname} />, sort: (n) => n.hostname },
					conditionColumn(nodeTags),
					{ name: "Role", cell: (n) => nodeRole(n) || "worker" },
					{
						name: "Tasks",
						cell: (n) => tasksByNode.value.get(n.id)?.filter((t) => !t.nodeDown).length ?? 0,
						number: true,
					},
					use("Processor", processors),
					use("Memory", (n) => bytes(n.memoryBytes)),
					use("Disk", diskSize),
					{ name: "Address", cell: (n) => n.addr },
					{ name: "Version", cell: (n) => n.agentVersion },
				]}
			/>
		</Page>
	);
}

export function NodePage({ name }: { name: string }) {
	const n = allNodes.value.find((n) => n.hostname === name || n.id === name);
	if (!n) return <Page title={name}>There is no node {name}.</Page>;
	const volumes = allVolumes.value.filter((v) => v.nodeIds.includes(n.id));
	return (
		<Page title={n.hostname} kind="Node" aside={<Actions node={n} />}>
			<Status of={n.condition} tags={nodeTags(n)} />
			<MoreCauses object={EventObject.NODE} name={n.id} condition={n.condition} />
			<Facts
				facts={[
					["Role", nodeRole(n) || "worker"],
					["Address", n.addr],
					["Processors", processors(n)],
					["Memory", bytes(n.memoryBytes)],
					["Disk", n.diskPercent > 0 && `${n.diskPercent} % full`],
					["Version", n.agentVersion],
					[
						"Data of volumes",
						volumes.map((v) => (
							<Link key={v.id} href={`/volumes/${v.name}`}>
								{v.name}
							</Link>
						)),
					],
				]}
			/>
			<History object={EventObject.NODE} name={n.hostname} />
			<Panel title="Tasks">
				<Tasks node={n} />
			</Panel>
			<Panel title="Events">
				<Events about={{ nodes: [n.id] }} />
			</Panel>
		</Page>
	);
}

function Tasks({ node }: { node: NodeSummary }) {
	const used = useTasks({ node: node.id });
	return (
		<Table
			items={tasksByNode.value.get(node.id)?.toSorted((a, b) => collator.compare(a.name, b.name)) ?? []}
			name="tasks"
			id={(t) => t.id}
			text={(t) => `${t.name} ${taskState(t)[1]}`}
			empty="No tasks."
			columns={[
				{ name: "Task", cell: (t) => <Link href={`/tasks/${t.id}`}>{t.name}</Link>, sort: (t) => t.name },
				{ name: "State", cell: (t) => <TaskBadge of={t} />, sort: (t) => taskState(t)[1] },
				{ name: "For", cell: (t) => <Age of={t.nodeDown ? node.since : t.since} />, sort: (t) => -millis(t.since) },
				...usageColumns(used, (t: TaskSummary) => t.id),
				{ name: "Message", cell: (t) => t.message, text: true },
			]}
		/>
	);
}

function Actions({ node }: { node: NodeSummary }) {
	const request = (availability: NodeAvailability) => async () => {
		const current = (await nodes.getNode({ ref: node.id })).entry?.node;
		const spec = { ...(current?.spec as NodeSpec), availability, drainDeadline: undefined };
		return { ref: node.id, version: current?.meta?.version, spec };
	};
	const active = node.availability <= NodeAvailability.ACTIVE;
	const [title, command, availability] = active
		? (["Drain", "drain", NodeAvailability.DRAIN] as const)
		: (["Activate", "activate", NodeAvailability.ACTIVE] as const);
	return (
		<Act
			title={`${title} ${node.hostname}`}
			command={`warrenctl node ${command} ${node.hostname}`}
			method={NodeService.method.updateNode}
			request={request(availability)}
		>
			{title}
		</Act>
	);
}
