// Shows specs as Compose files, and what has changed between two of them. The Go package dashboard
// converts the specs: see compose.go there.
import { create, type MessageInitShape, toBinary } from "@bufbuild/protobuf";
import { structuredPatch } from "diff";
import { StackSpecSchema } from "./gen/warren/v1/stack_pb.ts";
import { shortDigests } from "./text.ts";
import { Loaded } from "./ui.tsx";

type Spec = MessageInitShape<typeof StackSpecSchema>;

export async function composeFile(stack: string, spec: Spec, signal: AbortSignal): Promise<string> {
	const body = toBinary(StackSpecSchema, create(StackSpecSchema, spec)) as Uint8Array<ArrayBuffer>;
	const response = await fetch(`/api/compose?stack=${encodeURIComponent(stack)}`, { method: "POST", body, signal });
	if (!response.ok) throw new Error(await response.text());
	// Otherwise a diff would show the first service of a file as a change of this line too.
	return (await response.text()).replace(/^services: \{\}$/m, "services:");
}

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

const depth = (line: string) => line.search(/\S/);

// changedLines returns the lines that differ, each after a sign. Their context is the keys above them, so
// that the reader sees to which service and setting they belong.
function changedLines(before: string, after: string): string[] {
	const shown: string[] = [];
	let parents: { line: string; shown: boolean }[] = [];
	const all =
		structuredPatch("", "", before, after, "", "", { context: Number.MAX_SAFE_INTEGER }).hunks[0]?.lines ?? [];
	for (const line of all) {
		const changed = !line.startsWith(" ");
		parents = parents.filter((p) => depth(p.line.slice(1)) < depth(line.slice(1)));
		if (changed) {
			shown.push(...parents.filter((p) => !p.shown).map((p) => p.line), line);
			for (const p of parents) p.shown = true;
		}
		parents.push({ line, shown: changed });
	}
	return shown;
}

const signs: Record<string, string> = { "+": "added", "-": "removed" };

// Changes shows the difference between two specs that never change.
export function Changes({ stack, before, after }: { stack: string; before: Spec; after: Spec }) {
	const load = (signal: AbortSignal) =>
		Promise.all([composeFile(stack, before, signal), composeFile(stack, after, signal)]);
	return (
		<Loaded load={load} inputs={[]}>
			{([old, next]) =>
				old === next ? (
					<p class="quiet">The settings are the same as before.</p>
				) : (
					<pre class="diff">
						{changedLines(old, next).map((line, i) => (
							<span key={i} class={signs[line.charAt(0)]}>
								{`${line.charAt(0)} ${shortDigests(line.slice(1))}`}
							</span>
						))}
					</pre>
				)
			}
		</Loaded>
	);
}
