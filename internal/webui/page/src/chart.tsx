// A chart of one value over time, with axes.
import { useSignal } from "@preact/signals";

export interface Point {
	at: number; // in ms since 1970
	value: number | undefined; // undefined if no node has a sample for this time
}

// roundedUp returns the top of an axis: a round number whose half is round too.
function roundedUp(n: number, base: number): number {
	const unit = base ** Math.floor(Math.log(n) / Math.log(base));
	const steps = base === 10 ? [1, 2, 3, 4, 5, 6, 8, 10] : [1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 1024];
	return unit * (steps.find((step) => step * unit >= n) ?? base);
}

const clock = (at: number) =>
	new Date(at).toLocaleTimeString(undefined, { hour: "2-digit", minute: "2-digit", hourCycle: "h23" });

// lines returns the parts of the curve between gaps, in a box of 100 by 100.
function lines(points: Point[], top: number): [number, number][][] {
	const parts: [number, number][][] = [[]];
	for (const [i, { value }] of points.entries()) {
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
	format: (n: number) => string;
	least: number;
	base?: number;
	bad?: boolean;
}) {
	const { points, format } = props;
	const pointed = useSignal<number | undefined>(undefined);
	const peak = Math.max(0, ...points.map((p) => p.value ?? 0));
	const top = roundedUp(Math.max(peak, props.least), props.base ?? 10);
	const shown = points.at(pointed.value ?? -1);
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
					{pointed.value !== undefined && shown && <small>{clock(shown.at)} </small>}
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
				{lines(points, top).map((line) => (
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
