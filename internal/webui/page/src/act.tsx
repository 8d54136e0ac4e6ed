// Changes of the cluster. Before each of them, a dialog shows the dry run, and the command that does
// the same.
import { create, type DescMessage, type DescMethodUnary, type MessageInitShape, toBinary } from "@bufbuild/protobuf";
import { signal, useSignal } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { useEffect, useRef } from "preact/hooks";
import { explain, message, transport } from "./api.ts";
import { may } from "./state.ts";
import { Failure, Loaded } from "./ui.tsx";

interface Change {
	title: string;
	command: string;
	call: Promise<Call>;
}

interface Call {
	// procedure and request are for the dry run, send makes the call.
	procedure: string;
	request: Uint8Array;
	send: () => Promise<unknown>;
}

const pending = signal<Change | undefined>(undefined);

// Act is a button for a change. Users who may not make the change do not see it.
export function Act<I extends DescMessage, O extends DescMessage>(props: {
	title: string;
	command: string;
	method: DescMethodUnary<I, O>;
	// The function reads the current version of the object first.
	request: MessageInitShape<I> | (() => Promise<MessageInitShape<I>>);
	disabled?: boolean;
	children: ComponentChildren;
}) {
	const { method } = props;
	if (!may(method)) return null;
	return (
		<button
			type="button"
			disabled={props.disabled}
			onClick={() => {
				const prepare = async () => {
					const message = typeof props.request === "function" ? await props.request() : props.request;
					return {
						procedure: `/${method.parent.typeName}/${method.name}`,
						request: toBinary(method.input, create(method.input, message)),
						send: () => transport.unary(method, undefined, undefined, undefined, message),
					};
				};
				pending.value = { title: props.title, command: props.command, call: prepare() };
			}}
		>
			{props.children}
		</button>
	);
}

// Confirmation is the dialog of the change that the user has chosen.
export function Confirmation() {
	const change = pending.value;
	return change ? <Dialog key={change.command} change={change} /> : null;
}

function Dialog({ change }: { change: Change }) {
	const dialog = useRef<HTMLDialogElement>(null);
	const running = useSignal(false);
	const error = useSignal("");
	useEffect(() => dialog.current?.showModal(), []);
	const close = () => {
		// A call may end after the user has closed its dialog and opened that of another change.
		if (pending.value === change) pending.value = undefined;
	};
	return (
		<dialog ref={dialog} onClose={close} aria-labelledby="change">
			<h2 id="change">{change.title}</h2>
			<Loaded load={async () => explain.dryRun(await change.call)} inputs={[change]}>
				{(plan) =>
					plan.events.length === 0 ? (
						<p>Nothing changes.</p>
					) : (
						<ul class="plan">
							{plan.events.map((e) => (
								<li key={`${e.objectId}${e.action}`}>
									<strong>{e.objectName}</strong> {e.message}
								</li>
							))}
						</ul>
					)
				}
			</Loaded>
			<p class="hint">The same on the command line:</p>
			<pre class="command">{change.command}</pre>
			{error.value && <Failure text={error.value} />}
			<footer>
				<button type="button" onClick={close}>
					Cancel
				</button>
				<button
					type="button"
					class="main"
					disabled={running.value}
					onClick={async () => {
						running.value = true;
						try {
							await (await change.call).send();
							close();
						} catch (reason) {
							error.value = message(reason);
						}
						running.value = false;
					}}
				>
					{change.title}
				</button>
			</footer>
		</dialog>
	);
}
