// Stacks, their services and their deploys.

import { equals } from "@bufbuild/protobuf";
import { Link } from "wouter-preact";
import { Act } from "../act.tsx";
import { all, stacks } from "../api.ts";
import { Changes } from "../compose.tsx";
import { conditionColumn, isProblem, problemsFirst, Status, stateWord } from "../condition.tsx";
import { Events, useChanges } from "../events.tsx";
import type { StackCopy } from "../gen/warren/v1/copy_pb.ts";
import { EventObject } from "../gen/warren/v1/event_pb.ts";
import { type GitCommit, GitState, type GitStatus } from "../gen/warren/v1/git_pb.ts";
import { ServiceKind } from "../gen/warren/v1/overview_pb.ts";
import { ServiceSpecSchema } from "../gen/warren/v1/service_pb.ts";
import { type StackDeploy, type StackEntry, StackService, type StackSpec } from "../gen/warren/v1/stack_pb.ts";
import { History } from "../history.tsx";
import { allServices, allStacks } from "../state.ts";
import { Table } from "../table.tsx";
import { millis } from "../text.ts";
import { Age, Badge, Loaded, Page, Panel } from "../ui.tsx";
import { ServiceTable } from "./services.tsx";

const nameOf = (s: StackEntry) => s.stack?.meta?.id ?? "";
const servicesOf = (stack: string) => allServices.value.filter((s) => s.stack === stack);

const LastBackup = ({ at }: { at: StackEntry["lastBackupAt"] }) =>
	at ? (
		<span>
			<Age of={at} /> ago
		</span>
	) : (
		<span class="quiet">none</span>
	);

const CopyOf = ({ copy }: { copy: StackCopy | undefined }) =>
	copy ? (
		<span>
			<Link href={`/stacks/${copy.original}`}>{copy.original}</Link>
			{copy.expiresAt && `, until ${new Date(millis(copy.expiresAt)).toLocaleString()}`}
		</span>
	) : null;

function LastRehearsal({ run }: { run: StackEntry["lastRehearsal"] }) {
	const seconds = Math.round((millis(run?.endedAt) - millis(run?.startedAt)) / 1000);
	return run ? (
		<span>
			; last restored <Age of={run.endedAt} /> ago, in{" "}
			{seconds < 120 ? `${seconds} seconds` : `${Math.round(seconds / 60)} minutes`}
		</span>
	) : null;
}

const commitText = (c: GitCommit) => `${c.id.slice(0, 7)} (${c.author}: ${c.subject})`;

const Commit = ({ git }: { git: GitStatus | undefined }) =>
	git ? (
		<span title={git.message}>
			{git.running?.id.slice(0, 7)}
			{git.state === GitState.FAILED && ` (${git.newest?.id.slice(0, 7)} failed)`}
			{git.state !== GitState.FAILED && git.state !== GitState.DEPLOYED && ` (${GitState[git.state].toLowerCase()})`}
		</span>
	) : null;

const Following = ({ git }: { git: GitStatus }) => (
	<p class="quiet">
		Follows branch {git.source?.branch} of {git.source?.url}: {git.message}.
		{git.running && git.state !== GitState.DEPLOYED && ` Running commit: ${commitText(git.running)}.`}
	</p>
);

export function Stacks() {
	const load = () =>
		all(
			(pageToken) => stacks.listStacks({ pageToken }),
			(p) => p.stacks,
		);
	const tally = (s: StackEntry) => {
		const services = servicesOf(nameOf(s)).filter((s) => s.kind !== ServiceKind.JOB);
		return `${services.filter((s) => !isProblem(s.condition)).length} of ${services.length} OK`;
	};
	return (
		<Page title="Stacks">
			<Loaded load={load} inputs={[allStacks.value]}>
				{(list) => (
					<Table
						items={problemsFirst(list)}
						id={nameOf}
						text={(s) => `${nameOf(s)} ${stateWord(s.condition)}`}
						empty="No stacks yet. Deploy a Compose file: warrenctl stack deploy -c compose.yaml"
						columns={[
							{ name: "Name", cell: (s) => <Link href={`/stacks/${nameOf(s)}`}>{nameOf(s)}</Link>, sort: nameOf },
							conditionColumn(),
							{ name: "Services", cell: tally, number: true },
							{ name: "Deploys", cell: (s) => Number(s.stack?.deploy), number: true },
							{
								name: "Last backup",
								cell: (s) => <LastBackup at={s.lastBackupAt} />,
								sort: (s) => millis(s.lastBackupAt),
								number: true,
							},
							{ name: "Commit", cell: (s) => <Commit git={s.git} /> },
							{ name: "Copy of", cell: (s) => <CopyOf copy={s.stack?.copy} /> },
							{
								name: "Changed",
								cell: (s) => (
									<span>
										<Age of={s.stack?.meta?.updatedAt} /> ago
									</span>
								),
								sort: (s) => millis(s.stack?.meta?.updatedAt),
								number: true,
							},
						]}
					/>
				)}
			</Loaded>
		</Page>
	);
}

export function StackPage({ name }: { name: string }) {
	const changes = useChanges(EventObject.STACK);
	const stack = allStacks.value.find((s) => s.name === name);
	// The table shows the affected services.
	const condition = stack?.condition;
	return (
		<Page title={name} kind="Stack">
			<Status of={condition && { ...condition, affected: [] }} />
			<ServiceTable services={servicesOf(name)} empty={`The stack ${name} has no services.`} name="services" />
			{stack?.git && <Following git={stack.git} />}
			{stack?.copy ? (
				<p class="quiet">
					Isolated copy of <CopyOf copy={stack.copy} />
				</p>
			) : (
				<p class="quiet">
					Last good backup: <LastBackup at={stack?.lastBackupAt} />
					<LastRehearsal run={stack?.lastRehearsal} />
				</p>
			)}
			<History object={EventObject.STACK} name={name} />
			<Panel title="Deploys">
				<Loaded load={(signal) => stacks.listStackDeploys({ name }, { signal })} inputs={[name, changes]}>
					{({ deploys }) => (
						<ol class="revisions">
							{deploys.map((d, i) => (
								<Deploy key={String(d.number)} deploy={d} before={deploys[i + 1]} current={i === 0} />
							))}
						</ol>
					)}
				</Loaded>
			</Panel>
			<Panel title="Events">
				<Events about={{ objects: [EventObject.STACK] }} name={name} />
			</Panel>
		</Page>
	);
}

function Deploy({ deploy: d, before, current }: { deploy: StackDeploy; before?: StackDeploy; current: boolean }) {
	return (
		<li>
			<h3>
				Deploy {String(d.number)} {current && <Badge tone="good">current</Badge>}{" "}
				{d.failures.length > 0 && <Badge tone="bad">failed</Badge>}
			</h3>
			<p class="quiet">
				<Age of={d.meta?.createdAt} /> ago by {d.by}
				{d.rollbackOf > 0 && `, with the content of deploy ${d.rollbackOf}`}
				{d.commit && `, commit ${commitText(d.commit)}`}
			</p>
			{before && <Changes stack={d.stack} before={changed(before.spec, d.spec)} after={changed(d.spec, before.spec)} />}
			{!current && (
				<Act
					title={`Roll back to deploy ${d.number}`}
					command={`warrenctl stack rollback ${d.stack} --to ${d.number}`}
					method={StackService.method.rollBackStack}
					request={{ name: d.stack, deploy: d.number }}
				>
					Roll back to this
				</Act>
			)}
		</li>
	);
}

// changed returns a spec without the services that are the same in another one, so that the page need not
// send all services of a large stack for each deploy.
function changed(spec: StackSpec | undefined, other: StackSpec | undefined) {
	if (!spec) return {};
	const services = spec.services.filter(
		(a) => !other?.services.some((b) => a.name === b.name && equals(ServiceSpecSchema, a, b)),
	);
	return { ...spec, services };
}
