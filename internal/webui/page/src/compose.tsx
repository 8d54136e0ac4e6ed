// Shows specs as Compose files, and what has changed between two of them. The Go package dashboard
// converts the specs: see compose.go there.
import { create, type MessageInitShape, toBinary } from "@bufbuild/protobuf";
import { ListStackDeploysResponseSchema as Deploys, StackSpecSchema } from "./gen/warren/v1/stack_pb.ts";
import { Loaded } from "./ui.tsx";

type Spec = MessageInitShape<typeof StackSpecSchema>;

async function convert(query: Record<string, string>, data: Uint8Array, signal: AbortSignal): Promise<string> {
	const body = data as Uint8Array<ArrayBuffer>;
	const response = await fetch(`/api/compose?${new URLSearchParams(query)}`, { method: "POST", body, signal });
	if (!response.ok) throw new Error(await response.text());
	return response.text();
}

export const composeFile = (stack: string, spec: Spec, signal: AbortSignal) =>
	convert({ stack }, toBinary(StackSpecSchema, create(StackSpecSchema, spec)), signal);

// Yaml shows keys and comments in colours.
export const Yaml = ({ text }: { text: string }) => (
	<pre class="settings">
		{text.split(/(?<=\n)/).map((line, i) => {
			const [, indent, key, rest] = /^( *(?:- )?)([\w./-]+:(?=\s))?(.*)$/s.exec(line) ?? [];
			return (
				<span key={i} class={rest?.startsWith("#") ? "quiet" : undefined}>
					{indent}
					{key && <b>{key}</b>}
					{rest}
				</span>
			);
		})}
	</pre>
);

const signs: Record<string, string> = { "+": "added", "-": "removed" };

export const Diff = ({ lines }: { lines: string[] }) => (
	<pre class="diff">
		{lines.map((line, i) => (
			<span key={i} class={signs[line.charAt(0)]}>
				{line}
			</span>
		))}
	</pre>
);

// Changes shows the difference between two specs that never change.
export function Changes({ stack, before, after }: { stack: string; before: Spec; after: Spec }) {
	const deploys = [{ spec: before }, { spec: after }];
	const load = (signal: AbortSignal) =>
		convert({ stack, diff: "" }, toBinary(Deploys, create(Deploys, { deploys })), signal);
	return (
		<Loaded load={load} inputs={[]}>
			{(text) => (text ? <Diff lines={text.split("\n")} /> : <p class="quiet">The settings are the same as before.</p>)}
		</Loaded>
	);
}
