// Converts values to text.
import type { Timestamp } from "@bufbuild/protobuf/wkt";
import { now } from "./state.ts";

const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];

export function bytes(n: number | bigint): string {
	let value = Number(n);
	let unit = 0;
	while (value >= 1024 && unit < units.length - 1) {
		value /= 1024;
		unit++;
	}
	return `${unit > 0 && value < 10 ? value.toFixed(1) : Math.round(value)} ${units[unit]}`;
}

export const millis = (t: Timestamp | undefined) => (t ? Number(t.seconds) * 1000 + t.nanos / 1e6 : 0);

export const moment = (t: Timestamp | undefined) =>
	t ? new Date(millis(t)).toLocaleString(undefined, { dateStyle: "medium", timeStyle: "short" }) : "";

// ago returns how long ago the time is, such as "5 min".
export function ago(t: Timestamp | undefined): string {
	if (!t) return "";
	const seconds = Math.max(0, Math.round((now() - millis(t)) / 1000));
	if (seconds < 90) return `${seconds} s`;
	if (seconds < 90 * 60) return `${Math.round(seconds / 60)} min`;
	if (seconds < 48 * 3600) return `${Math.round(seconds / 3600)} h`;
	return `${Math.round(seconds / 86400)} d`;
}

// word returns the name of an enum's value in lower case: word(NodeState, NodeState.READY) is "ready".
export function word(of: Record<number, string>, value: number): string {
	const name = of[value] ?? "";
	return name === "UNSPECIFIED" ? "" : name.toLowerCase().replaceAll("_", " ");
}

export const count = (n: number, one: string, many = `${one}s`) => `${n.toLocaleString("en")} ${n === 1 ? one : many}`;

// quote returns an argument for a shell.
export const quote = (s: string) => (/^[\w@%+=:,./-]+$/.test(s) ? s : `'${s.replaceAll("'", `'\\''`)}'`);

// hue returns a colour for a name: always the same one.
export function hue(name: string): number {
	let hash = 0;
	for (let i = 0; i < name.length; i++) hash = (hash * 31 + name.charCodeAt(i)) | 0;
	return Math.abs(hash * 137) % 360;
}

// shortDigests keeps the first 12 digits of each digest in a text.
export const shortDigests = (text: string) => text.replace(/(sha256:[0-9a-f]{12})[0-9a-f]{52}/g, "$1");

// shortImage returns the name of an image without its digest. Without a tag, the start of the digest stays.
export const shortImage = (image: string) => shortDigests(image.replace(/(:[^/@]+)@.*/, "$1"));

// decimal returns a number with about three significant digits.
export const decimal = (n: number) => n.toLocaleString("en", { maximumFractionDigits: n < 10 ? 2 : n < 100 ? 1 : 0 });
