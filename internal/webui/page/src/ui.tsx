// Elements that the views share.

import type { Timestamp } from "@bufbuild/protobuf/wkt";
import { useSignal } from "@preact/signals";
import type { ComponentChildren } from "preact";
import { useEffect, useMemo, useRef } from "preact/hooks";
import { Link } from "wouter-preact";
import { message } from "./api.ts";
import { connected, connections, seesCluster, tick } from "./state.ts";
import { ago, moment, shortDigests, shortImage } from "./text.ts";

export type Tone = "good" | "busy" | "warn" | "bad" | "quiet";

// Badge shows a state in words. The colour only repeats what the words say.
export function Badge({ tone, children }: { tone: Tone; children: ComponentChildren }) {
	return <span class={`badge ${tone}`}>{children}</span>;
}

export function Age({ of }: { of: Timestamp | undefined }) {
	tick.value;
	return of ? <time title={moment(of)}>{ago(of)}</time> : null;
}

// A link opens another view at its top. If the link itself has gone, the keyboard continues there.
addEventListener("pushState", () => {
	scrollTo(0, 0);
	requestAnimationFrame(() => {
		if (document.activeElement === document.body) document.getElementById("main")?.focus();
	});
});

export function Page(props: { title: string; kind?: string; aside?: ComponentChildren; children: ComponentChildren }) {
	useEffect(() => {
		document.title = `${props.title} · Warren`;
		// On a phone, the menu is a line that may be longer than the window.
		document.querySelector(".menu [aria-current]")?.scrollIntoView({ block: "nearest", inline: "center" });
	}, [props.title]);
	return (
		<main id="main" tabIndex={-1}>
			<header class="page">
				<h1>
					{props.kind && <small>{props.kind}</small>}
					{props.title}
				</h1>
				<div class="actions">{props.aside}</div>
			</header>
			{props.children}
		</main>
	);
}

export function Panel({
	title,
	aside,
	children,
}: {
	title: string;
	aside?: ComponentChildren;
	children: ComponentChildren;
}) {
	return (
		<section class="panel">
			<header>
				<h2>{title}</h2>
				{aside}
			</header>
			{children}
		</section>
	);
}

// Loaded shows the result of a call. When one of the inputs changes, it waits for the running call, and
// then repeats it. Without this wait, it would show nothing new while the inputs change faster than the
// managers answer. After the page has lost its connection, the running call may never end, so it is
// canceled.
export function Loaded<T>(props: {
	load: (signal: AbortSignal) => Promise<T>;
	inputs: unknown[];
	quiet?: boolean; // show nothing while the first answer is on its way
	children: (value: T) => ComponentChildren;
}) {
	const value = useSignal<T | undefined>(undefined);
	const error = useSignal("");
	const next = useRef<typeof props.load | undefined>(undefined);
	const running = useRef<AbortController | undefined>(undefined);
	const abort = useMemo(() => new AbortController(), [connections.value]);
	useEffect(() => () => abort.abort(), [abort]);
	useEffect(() => {
		next.current = props.load;
		if (running.current === abort) return;
		running.current = abort;
		(async () => {
			while (next.current) {
				const load = next.current;
				next.current = undefined;
				try {
					const result = await load(abort.signal);
					if (abort.signal.aborted) return;
					value.value = result;
					error.value = "";
				} catch (reason) {
					if (abort.signal.aborted) return;
					error.value = message(reason);
				}
			}
			running.current = undefined;
		})();
	}, [...props.inputs, abort]);
	// Without a manager, the last answer is more useful than the same error in each part of the page.
	if (error.value && (connected.value || value.value === undefined)) return <Failure text={error.value} />;
	if (value.value === undefined) return props.quiet ? null : <p class="empty">Loading …</p>;
	return <>{props.children(value.value)}</>;
}

export function Failure({ text }: { text: string }) {
	return (
		<p role="alert" class="failure">
			{text}
		</p>
	);
}

// marked shows what stands between backticks as code.
export const marked = (text: string) =>
	text.split("`").map((part, i) => (i % 2 ? <code key={`${i}${part}`}>{part}</code> : shortDigests(part)));

// Copy is a button that copies a text. Browsers offer the clipboard only over HTTPS and on 127.0.0.1.
export function Copy({ text }: { text: string }) {
	const copied = useSignal("");
	if (!navigator.clipboard) return null;
	const copy = async () => {
		await navigator.clipboard.writeText(text);
		copied.value = text;
	};
	return (
		<button type="button" class="copy" onClick={() => copy().catch(() => {})}>
			{copied.value === text ? "Copied" : "Copy"}
		</button>
	);
}

// words puts each word of a command into an element of its own.
const words = (command: string) =>
	command.split(/( )/).map((word, i) => (i % 2 ? word : <span key={`${i}${word}`}>{word}</span>));

// Remedy shows what a user can do. Each command in it can be copied.
export const Remedy = ({ text }: { text: string }) => (
	<p class="remedy">
		{text.split("`").map((part, i) =>
			i % 2 ? (
				<span key={`${i}${part}`}>
					<code>{words(part)}</code>
					{part.startsWith("warrenctl ") && <Copy text={part} />}
				</span>
			) : (
				shortDigests(part)
			),
		)}
	</p>
);

export const Tags = ({ of }: { of: string[] }) => (
	<>
		{of.filter(Boolean).map((tag) => (
			<span key={tag} class="tag">
				{tag}
			</span>
		))}
	</>
);

// Image shows the name of an image. A long name wraps after a slash.
export const Image = ({ name }: { name: string }) => (
	<code title={name} class="image">
		{shortImage(name)
			.split(/(?<=\/)/)
			.map((part, i) => (
				<span key={i}>{part}</span>
			))}
	</code>
);

// Meter shows a share from 0 to 1 as a bar, with the percentage.
export const Meter = ({ share, name }: { share: number; name?: string }) => (
	<span class="meter">
		{name && <span>{name}</span>}
		<i style={`--share:${Math.min(1, share)}`} />
		<b>{Math.round(share * 100)} %</b>
	</span>
);

export function Facts({ facts }: { facts: [string, ComponentChildren][] }) {
	return (
		<dl class="facts">
			{facts
				.filter(([, value]) => value || value === 0)
				.filter(([, value]) => !Array.isArray(value) || value.length > 0)
				.map(([name, value]) => (
					<div key={name}>
						<dt>{name}</dt>
						<dd>{value}</dd>
					</div>
				))}
		</dl>
	);
}

// Notices shows what the managers want users to know.
export const Notices = ({ texts }: { texts: string[] }) => (
	<>
		{texts.map((text) => (
			<p key={text} class="notice">
				{marked(text)}
			</p>
		))}
	</>
);

// For adds to a state how long it has lasted.
export const For = ({ since }: { since: Timestamp | undefined }) => (
	<span class="quiet">
		for <Age of={since} />
	</span>
);

export const ServiceLink = ({ name }: { name: string }) => <Link href={`/services/${name}`}>{name}</Link>;
export const NodeLink = ({ name }: { name: string }) =>
	seesCluster() ? <Link href={`/nodes/${name}`}>{name}</Link> : <span>{name}</span>;
export const serviceLinks = (names: string[]) => names.map((n, i) => [i > 0 && ", ", <ServiceLink key={n} name={n} />]);

// Site links the address of a route. A wildcard is not an address that a browser can open.
export function Site({ url }: { url: string }) {
	const text = url.replace(/^https?:\/\//, "");
	if (text.startsWith("*") || text === url) return <span>{text}</span>;
	return (
		<a href={url} rel="noreferrer" target="_blank">
			{text}
		</a>
	);
}
