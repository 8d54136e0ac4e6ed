// What machines, services and tasks use now. history.tsx shows the past.
import type { MessageInitShape } from "@bufbuild/protobuf";
import { useSignal } from "@preact/signals";
import { useEffect } from "preact/hooks";
import { system } from "./api.ts";
import type { NodeUsage, TaskUsage, WatchUsageRequestSchema } from "./gen/warren/v1/system_pb.ts";
import { connections } from "./state.ts";
import type { Column } from "./table.tsx";
import { bytes } from "./text.ts";
import { Facts } from "./ui.tsx";

const interval = { seconds: 5n, nanos: 0 };
// A sample counts for this long after it has arrived, in ms. Then its node has stopped answering.
const fresh = 15_000;

// Sample is the latest usage of a node, and when it has arrived.
interface Sample {
	at: number;
	usage: NodeUsage;
}

// Samples are keyed by the id of the node.
export type Samples = Map<string, Sample>;

// useSamples receives samples while the view is open.
function useSamples(request: MessageInitShape<typeof WatchUsageRequestSchema> & { $typeName?: undefined }): Samples {
	const shown = useSignal<Samples>(new Map());
	useEffect(() => {
		const abort = new AbortController();
		const samples: Samples = new Map();
		let timer: ReturnType<typeof setTimeout> | undefined;
		(async () => {
			for await (const { nodeId, usage } of system.watchUsage({ ...request, interval }, { signal: abort.signal })) {
				if (usage) samples.set(nodeId, { at: Date.now(), usage });
				// The samples of all machines arrive at about the same time.
				timer ??= setTimeout(
					() => {
						timer = undefined;
						shown.value = new Map(samples);
					},
					shown.value.size > 0 ? 1000 : 200,
				);
			}
		})().catch(() => {}); // the last values stay, and the page says that the connection was lost
		return () => {
			abort.abort();
			clearTimeout(timer);
		};
	}, [JSON.stringify(request), connections.value]);
	return shown.value;
}

// usageOf returns what a node uses, if it still answers.
export const usageOf = (sample: Sample | undefined) =>
	sample && Date.now() - sample.at < fresh ? sample.usage : undefined;

const total = <T,>(all: T[], field: (item: T) => bigint | number | undefined) =>
	all.reduce((n, item) => n + Number(field(item) ?? 0), 0);
const share = (used: (u: NodeUsage) => bigint, size: (u: NodeUsage) => bigint) => (all: NodeUsage[]) =>
	total(all, used) / (total(all, size) || 1);

// shares compute how much of some machines is in use, from 0 to 1.
export const shares = {
	Processor: share(
		(u) => u.nanoCpus,
		(u) => u.totalNanoCpus,
	),
	Memory: share(
		(u) => u.memoryBytes,
		(u) => u.totalMemoryBytes,
	),
	Disk: share(
		(u) => u.diskBytes,
		(u) => u.totalDiskBytes,
	),
};

export const useMachines = () => useSamples({ machinesOnly: true });

// Agents of earlier versions send the usage of tasks instead of that of services.
const parts = (all: NodeUsage[]) => all.flatMap((u) => [...u.services, ...u.tasks]);

// useServices returns the processors and the memory that each service uses now, by its id.
export function useServices() {
	const sums = new Map<string, { processors: number; memory: number }>();
	for (const p of parts([...useSamples({ byService: true }).values()].flatMap((s) => usageOf(s) ?? []))) {
		const { processors = 0, memory = 0 } = sums.get(p.serviceId) ?? {};
		sums.set(p.serviceId, {
			processors: processors + Number(p.nanoCpus) / 1e9,
			memory: memory + Number(p.memoryBytes),
		});
	}
	return sums;
}

// useTasks returns what the tasks of a service, or of a node, use now, by their ids.
export function useTasks({ service = "", node = "" }: { service?: string; node?: string }): Map<string, TaskUsage> {
	const used = useSignal(new Map<string, TaskUsage>());
	useEffect(() => {
		const abort = new AbortController();
		const byNode = new Map<string, TaskUsage[]>();
		(async () => {
			const request = { service, nodes: node ? [node] : [], interval };
			for await (const m of system.watchUsage(request, { signal: abort.signal })) {
				byNode.set(m.nodeId, m.usage?.tasks ?? []);
				used.value = new Map([...byNode.values()].flat().map((t) => [t.taskId, t]));
			}
		})().catch(() => {}); // the last values stay, and the page says that the connection was lost
		return () => abort.abort();
	}, [service, node, connections.value]);
	return used.value;
}

const processors = (nano: number | bigint) => (Number(nano) / 1e9).toFixed(2);

// usageColumns are the columns of a table of tasks.
export function usageColumns<T>(used: Map<string, TaskUsage>, id: (task: T) => string): Column<T>[] {
	const cell = (show: (u: TaskUsage) => string) => (task: T) => {
		const u = used.get(id(task));
		return u && show(u);
	};
	const limited = (value: string, limit: string | false) => (limit ? `${value} of ${limit}` : value);
	return [
		{
			name: "Processors",
			sort: (task) => Number(used.get(id(task))?.nanoCpus ?? 0),
			cell: cell((u) => limited(processors(u.nanoCpus), u.limitNanoCpus > 0 && `${Number(u.limitNanoCpus) / 1e9}`)),
			number: true,
		},
		{
			name: "Memory",
			sort: (task) => Number(used.get(id(task))?.memoryBytes ?? 0),
			cell: cell((u) => limited(bytes(u.memoryBytes), u.limitMemoryBytes > 0 && bytes(u.limitMemoryBytes))),
			number: true,
		},
	];
}

// Total shows what all these tasks use together.
export function Total({ of }: { of: Map<string, TaskUsage> }) {
	const sum = (field: (u: TaskUsage) => bigint | undefined) => total([...of.values()], field);
	if (of.size === 0) return null;
	return (
		<Facts
			facts={[
				["Processors in use", processors(sum((u) => u.nanoCpus))],
				["Memory in use", bytes(sum((u) => u.memoryBytes))],
				["Received", `${bytes(sum((u) => u.receivedPerSecond))}/s`],
				["Sent", `${bytes(sum((u) => u.sentPerSecond))}/s`],
			]}
		/>
	);
}
