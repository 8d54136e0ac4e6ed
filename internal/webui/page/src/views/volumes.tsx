// Volumes: where their data is, how large it is, and when it was last backed up.
import type { ComponentChildren } from "preact";
import { Link } from "wouter-preact";
import { all, volumes } from "../api.ts";
import { AffectedBy, conditionColumn, isProblem, problemsFirst, Status, stateWord } from "../condition.tsx";
import { useChanges } from "../events.tsx";
import { EventObject } from "../gen/warren/v1/event_pb.ts";
import { MirrorState } from "../gen/warren/v1/mirror_pb.ts";
import type { VolumeSummary } from "../gen/warren/v1/overview_pb.ts";
import type { VolumeCopyEntry, VolumeEntry } from "../gen/warren/v1/volume_pb.ts";
import { allVolumes, tick } from "../state.ts";
import { Table } from "../table.tsx";
import { bytes, millis, moment, quote } from "../text.ts";
import { Age, Badge, Facts, Loaded, NodeLink, Page, Panel, Remedy, serviceLinks } from "../ui.tsx";
import { capacity, Fullness, MirrorBadge, MirrorCopies, mirrorOf, mirrorSize } from "./mirror.tsx";
import { History, users } from "./objects.tsx";

const nameOf = (v: VolumeEntry) => v.volume?.spec?.name ?? "";
const sum = (copies: VolumeCopyEntry[]) => copies.reduce((n, c) => n + Number(c.sizeBytes ?? 0), 0);

// size returns the size of copies, as far as their nodes have answered.
function size(copies: VolumeCopyEntry[]): string {
	if (copies.length === 0) return "";
	if (copies.every((c) => c.sizeBytes === undefined)) return "unknown";
	return `${copies.some((c) => c.counting || c.sizeBytes === undefined) ? "at least " : ""}${bytes(sum(copies))}`;
}

function sizeOf(v: VolumeEntry): string {
	const m = mirrorOf(v);
	return m ? mirrorSize(m) : size(v.copies);
}

function sizeKey(v: VolumeEntry): number {
	const m = mirrorOf(v);
	return m ? capacity(m) : sum(v.copies);
}

const hosts = (v: VolumeEntry) => (mirrorOf(v)?.copies ?? v.copies).map((c) => c.hostname);

function Places({ of: v }: { of: VolumeEntry }) {
	const m = mirrorOf(v);
	if (!m) return hosts(v).join(", ") || v.volume?.spec?.options.type || "";
	return (
		<p class="head">
			{hosts(v).join(", ")} <MirrorBadge of={m} />
		</p>
	);
}

// No event reports what the nodes say about their copies, so views with mirrored volumes reload regularly.
const refresh = (shown: (VolumeSummary | undefined)[]) =>
	shown.some((v) => v && v.mirror !== MirrorState.UNSPECIFIED) && tick.value;

const LastBackup = ({ of: { lastBackup: b, stackBackupAt } }: { of: VolumeEntry }) =>
	millis(stackBackupAt) > millis(b?.at) ? (
		<span>
			<Age of={stackBackupAt} /> ago, with its stack
		</span>
	) : b ? (
		<Link href={`/schedules/${b.schedule}`}>
			<Age of={b.at} /> ago
		</Link>
	) : (
		<span class="quiet">none</span>
	);

export function Volumes() {
	const backups = useChanges(EventObject.SCHEDULE);
	const load = () =>
		all(
			(pageToken) => volumes.listVolumes({ pageToken, sizes: true }),
			(p) => p.volumes,
		);
	return (
		<Page title="Volumes">
			<Loaded load={load} inputs={[allVolumes.value, backups, refresh(allVolumes.value)]}>
				{(list) => (
					<Table
						items={problemsFirst(list)}
						id={(v) => v.volume?.meta?.id ?? ""}
						text={(v) => [nameOf(v), stateWord(v.condition), ...v.services, ...hosts(v)].join(" ")}
						empty="No volumes."
						columns={[
							{ name: "Name", cell: (v) => <Link href={`/volumes/${nameOf(v)}`}>{nameOf(v)}</Link>, sort: nameOf },
							conditionColumn(),
							{ name: "Size", cell: sizeOf, sort: sizeKey, number: true },
							{
								name: "Last backup",
								cell: (v) => <LastBackup of={v} />,
								sort: (v) => Math.max(millis(v.lastBackup?.at), millis(v.stackBackupAt)),
							},
							{ name: "Data on", cell: (v) => <Places of={v} /> },
							{
								name: "Used by",
								cell: (v) => v.services.length > 0 && serviceLinks(v.services),
								sort: (v) => v.services.join(),
							},
						]}
					/>
				)}
			</Loaded>
		</Page>
	);
}

export function VolumePage({ name }: { name: string }) {
	const changes = useChanges(EventObject.VOLUME) + useChanges(EventObject.SCHEDULE);
	const live = allVolumes.value.find((v) => v.name === name);
	return (
		<Page title={name} kind="Volume">
			<Status of={live?.condition}>
				<AffectedBy object={EventObject.VOLUME} name={name} />
			</Status>
			<Loaded
				load={(signal) => volumes.getVolume({ name }, { signal })}
				inputs={[name, changes, live, refresh([live])]}
			>
				{({ entry }) => entry && <Volume entry={entry} />}
			</Loaded>
			<History of={EventObject.VOLUME} name={name} />
		</Page>
	);
}

function Volume({ entry }: { entry: VolumeEntry }) {
	const { lastBackup: b, copies } = entry;
	const mirror = mirrorOf(entry);
	const restore = `warrenctl volume restore ${quote(nameOf(entry))} --latest --replace --stop`;
	return (
		<>
			<Facts
				facts={[
					["Size", sizeOf(entry)],
					["Used", mirror && <Fullness key="used" of={mirror} />],
					["Copies", mirror && <MirrorBadge key="mirror" of={mirror} />],
					["Last backup", <LastBackup key="backup" of={entry} />],
					["Driver", entry.volume?.spec?.driver || "local"],
					...Object.entries(entry.volume?.spec?.options ?? {}).map(([k, v]): [string, ComponentChildren] => [k, v]),
					users(entry.services),
				]}
			/>
			{mirror ? <MirrorCopies of={mirror} /> : <Copies of={copies} />}
			{b && (
				<Panel title="Last backup">
					<Facts
						facts={[
							["Written", moment(b.at)],
							["Size", bytes(b.sizeBytes)],
							["File", <code key="file">{b.file}</code>],
							["On the machine of", b.manager],
						]}
					/>
					{/* The remedy of a lost volume has the right command for its case. */}
					{!isProblem(entry.condition) && <Remedy text={`To replace the data by this backup: \`${restore}\``} />}
				</Panel>
			)}
		</>
	);
}

const Copies = ({ of: copies }: { of: VolumeCopyEntry[] }) => (
	<Table
		items={copies}
		id={(c) => c.copy?.meta?.id ?? ""}
		empty="No node has data of this volume."
		columns={[
			{
				name: "Data on",
				cell: (c) => (
					<p class="head">
						<NodeLink name={c.hostname} /> {!c.reachable && <Badge tone="bad">not connected</Badge>}
					</p>
				),
			},
			{ name: "Size", cell: (c) => size([c]), sort: (c) => sum([c]), number: true },
			{ name: "Tasks", cell: (c) => c.copy?.slots.join(", ") },
		]}
	/>
);
