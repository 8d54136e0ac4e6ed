// A shell in a task.

import type { MessageInitShape } from "@bufbuild/protobuf";
import { useSignal } from "@preact/signals";
import { useEffect, useRef } from "preact/hooks";
import { exec, message } from "./api.ts";
import type { ExecTaskRequestSchema } from "./gen/warren/v1/exec_pb.ts";
import { Failure } from "./ui.tsx";

type Request = MessageInitShape<typeof ExecTaskRequestSchema>;

// command starts the best shell that the image has.
const command = ["/bin/sh", "-c", "command -v bash >/dev/null && exec bash; exec sh"];

export function Shell({ task }: { task: string }) {
	const box = useRef<HTMLDivElement>(null);
	const error = useSignal("");
	useEffect(() => {
		const abort = new AbortController();
		run(box.current as HTMLDivElement, task, abort.signal).catch((reason) => {
			if (!abort.signal.aborted) error.value = message(reason);
		});
		return () => abort.abort();
	}, [task]);
	return (
		<>
			{error.value && <Failure text={error.value} />}
			<div class="terminal" ref={box} />
		</>
	);
}

async function run(box: HTMLElement, task: string, signal: AbortSignal) {
	// The terminal is larger than the rest of the page, so it is loaded only here.
	const [{ Terminal }, { FitAddon }] = await Promise.all([import("@xterm/xterm"), import("@xterm/addon-fit")]);
	const terminal = new Terminal({ cursorBlink: true, fontSize: 13 });
	const fit = new FitAddon();
	terminal.loadAddon(fit);
	terminal.open(box);
	fit.fit();
	terminal.focus();

	const input: Request[] = [];
	let wake = () => {};
	const send = (request: Request) => {
		input.push(request);
		wake();
	};
	const size = () => ({ rows: terminal.rows, columns: terminal.cols });
	const encoder = new TextEncoder();
	terminal.onData((text) => send({ input: { data: encoder.encode(text) } }));
	terminal.onResize(() => send({ input: { terminal: size() } }));
	const resized = new ResizeObserver(() => fit.fit());
	resized.observe(box);
	signal.addEventListener("abort", () => {
		resized.disconnect();
		terminal.dispose();
		wake();
	});

	async function* requests() {
		yield { start: { task, command, stdin: true, terminal: size() } };
		while (!signal.aborted) {
			yield* input.splice(0);
			if (input.length === 0) {
				await new Promise<void>((resolve) => {
					wake = resolve;
				});
			}
		}
	}
	for await (const m of exec.execTask(requests(), { signal })) {
		const output = m.output;
		if (output?.stdout.length) terminal.write(output.stdout);
		if (output?.stderr.length) terminal.write(output.stderr);
		if (output?.ended?.problem) throw new Error(output.ended.problem);
		if (output?.ended) terminal.write("\r\n[The shell has ended.]\r\n");
	}
}
