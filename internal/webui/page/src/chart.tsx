// A chart of one value over time, with axes.
import { useSignal } from "@preact/signals";

export interface Point {
	at: number; // in ms since 1970
	value: number | undefined; // undefined if no node has a sample for this time
	peak?: number | undefined;
}

// Mark is a change or a failure on the time axis.
export interface Mark {
	at: number;
	bad: boolean;
	text: string;
}

// roundedUp returns the top of an axis: a round number whose half is round too.
function roundedUp(n: number, base: number): number {
	const unit = base ** Math.floor(Math.log(n) / Math.log(base));
	const steps = base === 10 ? [1, 2, 3, 4, 5, 6, 8, 10] : [1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 1024];
	return unit * (steps.find((step) => step * unit >= n) ?? base);
}

// clock returns the time of day, after the date if that is not today.
export function clock(at: number) {
	const today = new Date(at).toDateString() === new Date().toDateString();
	const day = today ? {} : ({ month: "short", day: "numeric" } as const);
	return new Date(at).toLocaleString(undefined, { ...day, hour: "2-digit", minute: "2-digit", hourCycle: "h23" });
}

// lines returns the parts of the curve between gaps, in a box of 100 by 100.
function lines(points: Point[], top: number, field: "value" | "peak"): [number, number][][] {
	const parts: [number, number][][] = [[]];
	for (const [i, { [field]: value }] of points.entries()) {
		if (value === undefined) parts.push([]);
		else parts.at(-1)?.push([(100 * i) / (points.length - 1), 100 - 100 * Math.min(1, value / top)]);
	}
	// A single sample becomes a short line.
	return parts
		.filter((p) => p.length > 0)
		.map((p) => (p.length === 1 && p[0] ? [[Math.max(0, p[0][0] - 1), p[0][1]], p[0]] : p));
}

// Chart draws points at equal distances. The axis reaches at least to `least`. With base 1024, it has round
// numbers of bytes. The caption shows the latest value, or the value under the pointer.
export function Chart(props: {
	name: string;
	points: Point[];
	marks: Mark[];
	format: (n: number) => string;
	least: number;
	base?: number;
	bad?: boolean;
}) {
	const { points, format } = props;
	const pointed = useSignal<number | undefined>(undefined);
	const peak = Math.max(0, ...points.map((p) => p.peak ?? p.value ?? 0));
	const top = roundedUp(Math.max(peak, props.least), props.base ?? 10);
	const step = (points[1]?.at ?? 0) - (points[0]?.at ?? 0);
	// A minute arrives some seconds after its end.
	const shown =
		pointed.value === undefined
			? points.slice(step > 60_000 ? -2 : -3).findLast((p) => p.value !== undefined)
			: points[pointed.value];
	const [begin, end] = [points[0]?.at ?? 0, points.at(-1)?.at ?? 1];
	const x = (m: Mark) => Math.min(100, Math.round((200 * (m.at - begin)) / (end - begin)) / 2);
	const marks = new Map(props.marks.map((m) => [`${x(m)} ${m.bad}`, m]));
	const times = [points[0], points[points.length >> 1], points.at(-1)];
	const point = (e: PointerEvent) => {
		const box = (e.currentTarget as Element).getBoundingClientRect();
		pointed.value = Math.round(Math.min(1, Math.max(0, (e.clientX - box.left) / box.width)) * (points.length - 1));
	};
	return (
		<figure class={props.bad && peak > 0 ? "chart bad" : "chart"}>
			<figcaption>
				{props.name}{" "}
				<span>
					{(pointed.value !== undefined || step > 60_000) && shown && (
						<small>
							{clock(shown.at)}
							{pointed.value !== undefined && shown.peak !== undefined && `, peak ${format(shown.peak)}`}{" "}
						</small>
					)}
					<strong>{shown?.value === undefined ? "no data" : format(shown.value)}</strong>
				</span>
			</figcaption>
			<div class="y" aria-hidden="true">
				<span>{format(top)}</span>
				<span>{format(top / 2)}</span>
				<span>0</span>
			</div>
			<svg
				viewBox="0 0 100 100"
				preserveAspectRatio="none"
				role="img"
				aria-label={`${props.name}, at most ${format(peak)}`}
				onPointerMove={point}
				onPointerLeave={() => {
					pointed.value = undefined;
				}}
			>
				<path class="grid" d="M0 0H100M0 50H100M0 100H100" />
				{[...marks].map(([key, m]) => (
					<path key={key} class={m.bad ? "mark failed" : "mark"} d={`M${x(m)} 0V14`}>
						<title>{m.text}</title>
					</path>
				))}
				{lines(points, top, "peak").map((line) => (
					<polyline key={`peak${line[0]?.[0]}`} class="peak" points={line.join(" ")} />
				))}
				{lines(points, top, "value").map((line) => (
					<g key={line[0]?.[0]}>
						<polygon points={`${line[0]?.[0]},100 ${line.join(" ")} ${line.at(-1)?.[0]},100`} />
						<polyline points={line.join(" ")} />
					</g>
				))}
				{pointed.value !== undefined && (
					<path class="cursor" d={`M${(100 * pointed.value) / (points.length - 1)} 0V100`} />
				)}
			</svg>
			<div class="x" aria-hidden="true">
				{times.map((p) => p && <span key={p.at}>{clock(p.at)}</span>)}
			</div>
		</figure>
	);
}
