// Processor, memory, network, disk and web requests: of machines and services in the last hour, and of
// tasks now.
import type { MessageInitShape } from "@bufbuild/protobuf";
import { useSignal } from "@preact/signals";
import { useEffect } from "preact/hooks";
import { system } from "./api.ts";
import { Chart, type Point } from "./chart.tsx";
import type { NodeUsage, TaskUsage, WatchUsageRequestSchema } from "./gen/warren/v1/system_pb.ts";
import { connections } from "./state.ts";
import type { Column } from "./table.tsx";
import { bytes, decimal, millis } from "./text.ts";
import { Facts, Panel } from "./ui.tsx";

const interval = { seconds: 5n, nanos: 0 };
const minute = 60_000;
const steps = 60; // of a chart
// A sample counts for this long after it has arrived, in ms. Then its node has stopped answering.
const fresh = 15_000;
// The charts show at least shortestSpan, and at most an hour. Older samples are thinned to one a minute.
const shortestSpan = 2 * minute;

// Sample is what a node used between two times, in ms on the clock of the browser.
interface Sample {
	from: number;
	to: number;
	usage: NodeUsage;
}

// Samples are those of each node, by its id, the oldest first.
export type Samples = Map<string, Sample[]>;

function thinned(samples: Sample[]): Sample[] {
	const kept: Sample[] = [];
	for (const s of samples.filter((s) => s.to > Date.now() - 60 * minute)) {
		const last = kept.at(-1);
		if (last && s.to < Date.now() - shortestSpan && s.to - last.from <= minute)
			kept[kept.length - 1] = { ...s, from: last.from };
		else kept.push(s);
	}
	return kept;
}

// useSamples receives samples while the view is open.
function useSamples(request: MessageInitShape<typeof WatchUsageRequestSchema> & { $typeName?: undefined }): Samples {
	const shown = useSignal<Samples>(new Map());
	useEffect(() => {
		const abort = new AbortController();
		const samples: Samples = new Map();
		let timer: ReturnType<typeof setTimeout> | undefined;
		(async () => {
			for await (const { nodeId, usage } of system.watchUsage({ ...request, interval }, { signal: abort.signal })) {
				if (usage) {
					const now = Date.now();
					// The clock of the node may differ from the clock here.
					const history = usage.history.map((u) => {
						const to = now - (millis(usage.at) - millis(u.at));
						return { from: to - minute - 1000, to, usage: u };
					});
					// The list of all services has no charts.
					const earlier =
						request.byService && !request.service ? [] : history.length ? history : (samples.get(nodeId) ?? []);
					const from = Math.max(earlier.at(-1)?.to ?? now - 1000, now - minute - fresh);
					samples.set(nodeId, thinned([...earlier, { from, to: now, usage: { ...usage, history: [] } }]));
				}
				// The samples of all machines arrive at about the same time.
				timer ??= setTimeout(
					() => {
						timer = undefined;
						shown.value = new Map(samples);
					},
					shown.value.size > 0 ? 1000 : 200,
				);
			}
		})().catch(() => {}); // the charts stay as they are, and the page says that the connection was lost
		return () => {
			abort.abort();
			clearTimeout(timer);
		};
	}, [JSON.stringify(request), connections.value]);
	return shown.value;
}

// usageAt returns what a node used at a time, if it has answered then.
export function usageAt(samples: Sample[] | undefined, at = Date.now()): NodeUsage | undefined {
	const next = samples?.find((s) => s.to >= at);
	if (next) return next.from <= at ? next.usage : undefined;
	const last = samples?.at(-1);
	return last && at - last.to < fresh ? last.usage : undefined;
}

// timeline returns a function that computes the points of a chart from the samples of all nodes.
function timeline(samples: Samples) {
	const end = Date.now();
	const begin = Math.min(end - shortestSpan, ...[...samples.values()].map((s) => s[0]?.from ?? end));
	const moments = Array.from({ length: steps + 1 }, (_, i) => {
		const at = begin + ((end - begin) * i) / steps;
		return { at, all: [...samples.values()].flatMap((s) => usageAt(s, at) ?? []) };
	});
	return (value: (all: NodeUsage[]) => number): Point[] =>
		moments.map(({ at, all }) => ({ at, value: all.length > 0 ? value(all) : undefined }));
}

const total = <T,>(all: T[], field: (item: T) => bigint | number | undefined) =>
	all.reduce((n, item) => n + Number(field(item) ?? 0), 0);
const percent = (n: number) => `${Math.round(n * 100)} %`;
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

// useMachines returns the samples of the given machines; of all if there are none.
export const useMachines = (nodes: string[] = []) => useSamples({ nodes, machinesOnly: true });

// MachineCharts shows the sum of machines.
export function MachineCharts({ of }: { of: Samples }) {
	if (of.size === 0) return null;
	const points = timeline(of);
	return (
		<Panel title="Last hour">
			<div class="charts">
				{Object.entries(shares).map(([name, value]) => (
					<Chart key={name} name={name} points={points(value)} format={percent} least={1} />
				))}
				<Chart
					name="Network"
					points={points((all) => total(all, (u) => u.receivedPerSecond + u.sentPerSecond))}
					format={(n) => `${bytes(n)}/s`}
					least={2048}
					base={1024}
				/>
			</div>
		</Panel>
	);
}

// Agents of earlier versions send the usage of tasks instead of that of services.
const parts = (all: NodeUsage[]) => all.flatMap((u) => [...u.services, ...u.tasks]);

// useServices returns the processors and the memory that each service uses now, by its id.
export function useServices() {
	const sums = new Map<string, { processors: number; memory: number }>();
	for (const p of parts([...useSamples({ byService: true }).values()].flatMap((s) => usageAt(s) ?? []))) {
		const { processors = 0, memory = 0 } = sums.get(p.serviceId) ?? {};
		sums.set(p.serviceId, {
			processors: processors + Number(p.nanoCpus) / 1e9,
			memory: memory + Number(p.memoryBytes),
		});
	}
	return sums;
}

// ServiceCharts shows the sum of a service's tasks. Only services with routes have web requests.
export function ServiceCharts({ service, web }: { service: string; web: boolean }) {
	const samples = useSamples({ service, byService: true });
	if (samples.size === 0) return null;
	const points = timeline(samples);
	const rate = (field: "requestsPerSecond" | "errorsPerSecond") =>
		points((all) =>
			total(
				all.flatMap((u) => u.services),
				(s) => s[field],
			),
		);
	const perSecond = (n: number) => `${decimal(n)}/s`;
	return (
		<Panel
			title="Last hour"
			aside={!web && <span class="quiet">Requests and errors are counted for services with a route.</span>}
		>
			<div class="charts">
				<Chart
					name="Processors"
					points={points((all) => total(parts(all), (p) => p.nanoCpus) / 1e9)}
					format={(n) => n.toFixed(n < 0.1 ? 3 : 2)}
					least={0.1}
				/>
				<Chart
					name="Memory"
					points={points((all) => total(parts(all), (p) => p.memoryBytes))}
					format={bytes}
					least={2 ** 21}
					base={1024}
				/>
				{web && <Chart name="Requests" points={rate("requestsPerSecond")} format={perSecond} least={1} />}
				{web && <Chart name="Errors (5xx)" points={rate("errorsPerSecond")} format={perSecond} least={1} bad />}
			</div>
		</Panel>
	);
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
