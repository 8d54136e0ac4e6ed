// The past of a service, a stack, a node or the cluster: charts, and the timeline below them.
import { timestampFromMs } from "@bufbuild/protobuf/wkt";
import { signal, useSignal } from "@preact/signals";
import { useEffect } from "preact/hooks";
import { history } from "./api.ts";
import { Chart, clock, type Mark, type Point } from "./chart.tsx";
import { Diff } from "./compose.tsx";
import { EventObject } from "./gen/warren/v1/event_pb.ts";
import {
	type Figure,
	type FigurePoint,
	type GetFiguresResponse,
	type HistoryEntry,
	HistoryKind,
} from "./gen/warren/v1/history_pb.ts";
import { now } from "./state.ts";
import { bytes, decimal, millis } from "./text.ts";
import { Failure, Loaded, Panel } from "./ui.tsx";

const periods = {
	"Last hour": 1,
	"Last day": 24,
	"Last week": 7 * 24,
	"Last 30 days": 30 * 24,
	"Last 90 days": 90 * 24,
};
type Period = keyof typeof periods;
// All pages show the same period.
const period = signal<Period>("Last hour");
// The time axis moves, so the panel is loaded again after this many ms.
const refresh = 20_000;

interface Subject {
	object: EventObject;
	name: string;
	web?: boolean;
}

export function History(subject: Subject) {
	const { object, name } = subject;
	const ticks = useSignal(0);
	useEffect(() => {
		const timer = setInterval(() => ticks.value++, refresh);
		return () => clearInterval(timer);
	}, []);
	const load = (signal: AbortSignal) => {
		const of = { object, name, since: timestampFromMs(now() - periods[period.value] * 3600_000) };
		const figures = object === EventObject.STACK ? undefined : history.getFigures({ of, points: 250 }, { signal });
		return Promise.all([figures, history.listHistory({ of }, { signal })]);
	};
	const choice = (
		<select
			aria-label="Period"
			value={period.value}
			onChange={(e) => {
				period.value = e.currentTarget.value as Period;
			}}
		>
			{Object.keys(periods).map((p) => (
				<option key={p}>{p}</option>
			))}
		</select>
	);
	return (
		<Panel title={period.value} aside={choice}>
			<Loaded load={load} inputs={[object, name, period.value, ticks.value]}>
				{([figures, { entries, warning, nextPageToken }]) => (
					<>
						{warning && <Failure text={warning} />}
						{figures && <Charts {...subject} figures={figures} marks={marksOf(entries)} />}
						<Timeline entries={entries} more={nextPageToken !== ""} />
					</>
				)}
			</Loaded>
		</Panel>
	);
}

const marksOf = (entries: HistoryEntry[]): Mark[] =>
	entries
		.filter((e) => e.kind !== HistoryKind.CALL && (e.failure || (e.kind === HistoryKind.CHANGE && e.by)))
		.map((e) => ({ at: millis(e.time), bad: e.failure, text: e.text }));

const percent = (n: number) => `${Math.round(n * 100)} %`;
const perSecond = (n: number) => `${decimal(n)}/s`;
const speed = (n: number) => `${bytes(n)}/s`;
const seconds = (n: number) => (n < 1 ? `${Math.ceil(n * 1000)} ms` : `${n.toFixed(1)} s`);
const share = (f?: Figure) => (f?.total ? { mean: f.mean / f.total, peak: f.peak / f.total } : undefined);

function Charts({ object, web, figures, marks }: Subject & { figures: GetFiguresResponse; marks: Mark[] }) {
	const [since, step] = [millis(figures.since), Number(figures.step?.seconds ?? 60) * 1000];
	const known = new Map(figures.series.flatMap((s) => s.points).map((p) => [millis(p.time), p]));
	const of = (pick: (p: FigurePoint) => { mean: number; peak?: number } | undefined) => ({
		marks,
		points: Array.from({ length: Math.max(2, Math.ceil((now() - since) / step)) }, (_, i): Point => {
			const point = known.get(since + i * step);
			const figure = point && pick(point);
			return { at: since + i * step, value: figure?.mean, peak: figure?.peak };
		}),
	});
	if (object !== EventObject.SERVICE)
		return (
			<div class="charts">
				<Chart name="Processor" {...of((p) => share(p.cpus))} format={percent} least={1} />
				<Chart name="Memory" {...of((p) => share(p.memoryBytes))} format={percent} least={1} />
				<Chart name="Disk" {...of((p) => share(p.diskBytes))} format={percent} least={1} />
				<Chart name="Network" {...of((p) => p.networkBytes)} format={speed} least={2048} base={1024} />
			</div>
		);
	return (
		<div class="charts">
			<Chart name="Processors" {...of((p) => p.cpus)} format={(n) => n.toFixed(n < 0.1 ? 3 : 2)} least={0.1} />
			<Chart name="Memory" {...of((p) => p.memoryBytes)} format={bytes} least={2 ** 21} base={1024} />
			<Chart name="Disk I/O" {...of((p) => p.diskBytes)} format={speed} least={2048} base={1024} />
			{web && (
				<>
					<Chart name="Requests" {...of((p) => p.requests)} format={perSecond} least={1} />
					<Chart name="Failed requests" {...of((p) => p.errors)} format={perSecond} least={1} bad />
					<Chart
						name="Response time (95 %)"
						{...of((p) => p.responseSeconds && { mean: p.responseP95Seconds })}
						format={seconds}
						least={0.01}
					/>
				</>
			)}
		</div>
	);
}

function Timeline({ entries, more }: { entries: HistoryEntry[]; more: boolean }) {
	if (entries.length === 0) return <p class="quiet">No changes or failures in this period.</p>;
	return (
		// biome-ignore lint/a11y/noNoninteractiveTabindex: people scroll with the keyboard
		<ol class="timeline" aria-label="Timeline" tabIndex={0}>
			{entries.map((e) => {
				const repeats = e.repeats > 0 ? ` (${e.repeats + 1} times until ${clock(millis(e.lastTime))})` : "";
				const text = `${e.text}${e.by && ` (by ${e.by})`}${repeats}`;
				return (
					<li key={`${millis(e.time)}${e.text}`} class={e.failure ? "failed" : undefined}>
						<time>{clock(millis(e.time))}</time>
						{e.diff.length > 0 ? (
							<details>
								<summary>{text}</summary>
								<Diff lines={e.diff} />
							</details>
						) : (
							<span>{text}</span>
						)}
					</li>
				);
			})}
			{more && <li class="quiet">warrenctl history shows the earlier entries.</li>}
		</ol>
	);
}
