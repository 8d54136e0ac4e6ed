// The output of a service or of a task.
import { timestampFromMs } from "@bufbuild/protobuf/wkt";
import { useSignal } from "@preact/signals";
import { useEffect, useRef } from "preact/hooks";
import { useSearchParams } from "wouter-preact";
import { logs, message } from "./api.ts";
import { LogLevel, type LogLine, OutputStream } from "./gen/warren/v1/log_pb.ts";
import { connections, now } from "./state.ts";
import { bytes, hue, millis } from "./text.ts";
import { Failure } from "./ui.tsx";

// maxLines limits how many lines the page keeps.
const maxLines = 5000;
const tail = 500;
// typingPause is the time after the last key until the search begins, in ms.
const typingPause = 300;

// spans are the choices of how far to look back, in minutes.
const spans: Record<string, [string, number]> = {
	"15m": ["Last 15 minutes", 15],
	"1h": ["Last hour", 60],
	"6h": ["Last 6 hours", 6 * 60],
	"1d": ["Last day", 24 * 60],
	"7d": ["Last 7 days", 7 * 24 * 60],
};

// levelOf maps the choices of the page to the levels of the API.
const levelOf: Record<string, LogLevel> = { error: LogLevel.ERROR, warning: LogLevel.WARNING, info: LogLevel.INFO };
// literal returns a regular expression that matches just this text.
const literal = (text: string) => text.replace(/[.*+?^${}()|[\]\\]/g, "\\$&");

type Target = { case: "service" | "task"; value: string };

interface Filter {
	search: string;
	level: string;
	span: string;
}

// select returns the part of the output that matches the filter.
const select = ({ search, level, span }: Filter) => ({
	grep: search && `(?i)${literal(search)}`,
	level: levelOf[level],
	since: spans[span] && timestampFromMs(now() - spans[span][1] * 60_000),
});

interface Line {
	id: number;
	task: string;
	time: number; // in ms
	level: string;
	text: string;
}

const decoder = new TextDecoder();
// biome-ignore lint/suspicious/noControlCharactersInRegex: programs colour their output with these sequences
const colours = /\u001b\[[0-9;?]*[A-Za-z]/g;
// The page colours a line by its field `level`, or else by its first level word. The nodes know more
// formats, and they do the filtering (internal/model/logfilter).
const levelWord = String.raw`(?:(error|fatal|panic|crit|critical|emerg|alert|err|fail(?=: ))|(warn|warning)|(debug|trace)|info|notice)\b`;
const levelField = new RegExp(String.raw`\b(?:level|lvl|severity)(?:":\s*|=)"?${levelWord}`, "i");
const firstLevelWord = new RegExp(String.raw`\b${levelWord}(?!":\s*null)`, "i");

let lastId = 0;

function parse(l: LogLine): Line {
	const text = decoder.decode(l.line).replace(colours, "");
	const found = levelField.exec(text) ?? firstLevelWord.exec(text.slice(0, 300));
	const level = ["error", "warning", "debug"].find((_, i) => found?.[i + 1]) ?? "info";
	return { id: ++lastId, task: l.taskName, time: millis(l.time), level, text };
}

export function Logs({ target, name }: { target: Target; name: string }) {
	const lines = useSignal<Line[]>([]);
	const notice = useSignal("");
	const error = useSignal("");
	const [params, setParams] = useSearchParams();
	const search = params.get("q") ?? "";
	const level = params.get("level") ?? "";
	const span = params.get("since") ?? "";
	const filter = (name: string, value: string) =>
		setParams(
			(last) => {
				const next = new URLSearchParams(last);
				if (value) next.set(name, value);
				else next.delete(name);
				return next;
			},
			{ replace: true },
		);
	const following = useSignal(true);
	const box = useRef<HTMLDivElement>(null);

	useEffect(() => {
		const abort = new AbortController();
		const selection = { ...select({ search, level, span }), follow: true, tail: span ? maxLines : tail };
		lines.value = [];
		notice.value = "";
		error.value = "";
		let waiting: Line[] = [];
		// Many lines arrive together: the page changes once for each frame.
		const show = () => {
			lines.value = [...lines.value, ...waiting].slice(-maxLines);
			waiting = [];
		};
		const read = async () => {
			for await (const m of logs.streamLogs({ target, selection }, { signal: abort.signal })) {
				if (m.notice) notice.value = m.notice;
				if (m.lines.length === 0) continue;
				if (waiting.length === 0) requestAnimationFrame(show);
				for (const l of m.lines) waiting.push(parse(l));
			}
		};
		// While a person types, the nodes do not search yet.
		const timer = setTimeout(
			() => {
				read().catch((reason) => {
					if (!abort.signal.aborted) error.value = message(reason);
				});
			},
			search ? typingPause : 0,
		);
		return () => {
			clearTimeout(timer);
			abort.abort();
		};
	}, [target.case, target.value, search, level, span, connections.value]);

	useEffect(() => {
		if (following.value) box.current?.scrollTo(0, box.current.scrollHeight);
	});

	return (
		<>
			<div class="tools">
				<input
					type="search"
					placeholder="Search"
					aria-label="Search in the output"
					value={search}
					onInput={(e) => filter("q", e.currentTarget.value)}
				/>
				<select aria-label="Level" value={level} onChange={(e) => filter("level", e.currentTarget.value)}>
					<option value="">All levels</option>
					<option value="error">Errors</option>
					<option value="warning">Errors and warnings</option>
					<option value="info">Without debug output</option>
				</select>
				<select aria-label="Time" value={span} onChange={(e) => filter("since", e.currentTarget.value)}>
					<option value="">Latest lines</option>
					{Object.entries(spans).map(([key, [name]]) => (
						<option key={key} value={key}>
							{name}
						</option>
					))}
				</select>
				<Download target={target} name={name} filter={{ search, level, span }} />
			</div>
			{notice.value && <p class="notice">{notice.value}</p>}
			{error.value && <Failure text={error.value} />}
			<div
				class="log"
				ref={box}
				role="log"
				// biome-ignore lint/a11y/noNoninteractiveTabindex: people scroll with the keyboard
				tabIndex={0}
				onScroll={(e) => {
					const b = e.currentTarget;
					following.value = b.scrollHeight - b.scrollTop - b.clientHeight < 40;
				}}
			>
				{lines.value.map((l) => (
					<div key={l.id} class={l.level}>
						<time title={new Date(l.time).toISOString()}>{clock(l.time)}</time>
						<b style={`--hue:${hue(l.task)}`}>{l.task}</b>
						<span>{l.text}</span>
					</div>
				))}
				{lines.value.length === 0 && (
					<p class="empty">{search || level || span ? "Nothing matches." : "No output yet."}</p>
				)}
			</div>
		</>
	);
}

const halfDay = 12 * 3600 * 1000;

// clock returns the time of a line, with the date if it is not clear.
function clock(time: number): string {
	const date = new Date(time);
	const day = now() - time > halfDay ? `${date.toLocaleDateString("en-GB", { day: "numeric", month: "short" })} ` : "";
	return day + date.toLocaleTimeString("en-GB");
}

// Download saves all matching lines that the nodes have kept, and shows how much has arrived.
function Download({ target, name, filter }: { target: Target; name: string; filter: Filter }) {
	const size = useSignal(0);
	const running = useSignal<AbortController | undefined>(undefined);
	const error = useSignal("");
	useEffect(() => () => running.peek()?.abort(), []);
	const start = async () => {
		const abort = new AbortController();
		running.value = abort;
		size.value = 0;
		error.value = "";
		try {
			const file = await collect(target, filter, abort.signal, (bytes) => {
				size.value += bytes;
			});
			const link = document.createElement("a");
			link.href = URL.createObjectURL(file);
			link.download = `${name}.log`;
			link.click();
			URL.revokeObjectURL(link.href);
		} catch (reason) {
			if (!abort.signal.aborted) error.value = message(reason);
		}
		running.value = undefined;
	};
	return (
		<>
			<button type="button" onClick={() => (running.value ? running.value.abort() : start())}>
				{running.value ? `Cancel the download (${bytes(size.value)})` : "Download"}
			</button>
			{error.value && <Failure text={error.value} />}
		</>
	);
}

// collect returns the lines with their time, task and stream.
async function collect(target: Target, filter: Filter, signal: AbortSignal, progress: (bytes: number) => void) {
	const parts: Blob[] = [];
	for await (const m of logs.streamLogs({ target, selection: select(filter) }, { signal })) {
		const text: BlobPart[] = [];
		for (const l of m.lines) {
			const stream = l.stream === OutputStream.STDERR ? "err" : "out";
			text.push(`${new Date(millis(l.time)).toISOString()} ${l.taskName} ${stream} `, l.line.slice(), "\n");
		}
		const part = new Blob(text); // the browser moves large ones from the page's memory to disk
		parts.push(part);
		progress(part.size);
	}
	return new Blob(parts, { type: "text/plain" });
}
