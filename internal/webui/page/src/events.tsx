// What has happened in the cluster, or to one of its objects.
import type { MessageInitShape } from "@bufbuild/protobuf";
import { timestampFromMs } from "@bufbuild/protobuf/wkt";
import { useSignal } from "@preact/signals";
import { useEffect } from "preact/hooks";
import { Link } from "wouter-preact";
import { events, message } from "./api.ts";
import { pathOf } from "./condition.tsx";
import { type Event, EventObject, type WatchEventsRequestSchema } from "./gen/warren/v1/event_pb.ts";
import { connections, now } from "./state.ts";
import { Table } from "./table.tsx";
import { millis, shortDigests, word } from "./text.ts";
import { Age, Failure } from "./ui.tsx";

// day is the time that the page looks back, in ms.
const day = 24 * 3600 * 1000;
const maxEvents = 1000;
// A view may have loaded its object before its stream of events is open. So the stream starts this long
// before the view, in ms. An event has the time at which its change was proposed, not written.
const overlap = 10_000;

// useChanges counts the events about a kind of objects. Views of objects that no other stream reports
// load them again when it changes.
export function useChanges(object: EventObject): number {
	const changes = useSignal(0);
	useEffect(() => {
		const abort = new AbortController();
		(async () => {
			const request = { objects: [object], since: timestampFromMs(now() - overlap) };
			for await (const m of events.watchEvents(request, { signal: abort.signal })) {
				if (m.events.length > 0) changes.value++;
			}
		})().catch(() => {}); // the page says that the connection was lost
		return () => abort.abort();
	}, [object, connections.value]);
	return changes.value;
}

// Message links the name of the object in the text of an event.
function Message({ of: e }: { of: Event }) {
	const text = e.message || `${word(EventObject, e.object)} ${e.objectName} ${e.action}`;
	const start = text.indexOf(e.objectName);
	const path = e.object === EventObject.TASK ? `/tasks/${e.objectId}` : pathOf(e.object, e.objectName);
	if (start < 0 || !e.objectName || !path) return shortDigests(text);
	return (
		<>
			{text.slice(0, start)}
			<Link href={path}>{e.objectName}</Link>
			{shortDigests(text.slice(start + e.objectName.length))}
		</>
	);
}

export function Events({ about, name }: { about?: MessageInitShape<typeof WatchEventsRequestSchema>; name?: string }) {
	const list = useSignal<Event[]>([]);
	const error = useSignal("");
	useEffect(() => {
		const abort = new AbortController();
		list.value = [];
		error.value = "";
		(async () => {
			const request = { since: timestampFromMs(now() - day), stored: true, ...about };
			for await (const m of events.watchEvents(request, { signal: abort.signal })) {
				const found = m.events.filter((e) => !name || e.objectName === name).reverse();
				if (found.length > 0) list.value = [...found, ...list.value].slice(0, maxEvents);
			}
		})().catch((reason) => {
			if (!abort.signal.aborted) error.value = message(reason);
		});
		return () => abort.abort();
	}, [JSON.stringify(about), name, connections.value]);
	if (error.value) return <Failure text={error.value} />;
	return (
		<Table
			items={list.value}
			name={about && "events"}
			id={(e) => `${e.index}${e.objectId}${e.action}`}
			text={(e) => `${e.objectName} ${e.action} ${e.message} ${e.by} ${word(EventObject, e.object)}`}
			empty="Nothing happened in the last 24 hours."
			columns={[
				{ name: "When", cell: (e) => <Age of={e.time} />, sort: (e) => -millis(e.time) },
				{ name: "Event", cell: (e) => <Message of={e} />, text: true },
				{ name: "By", cell: (e) => e.by },
			]}
		/>
	);
}
