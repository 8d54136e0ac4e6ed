// The facts that views show about services, tasks and nodes. Whether they work is in their conditions.
import { HealthState } from "./gen/warren/v1/health_pb.ts";
import { NodeAvailability, NodeState } from "./gen/warren/v1/node_pb.ts";
import type { NodeSummary, ServiceSummary, TaskSummary } from "./gen/warren/v1/overview_pb.ts";
import { RolloutState } from "./gen/warren/v1/service_pb.ts";
import { type TaskEntry, TaskState } from "./gen/warren/v1/task_pb.ts";
import { allManagers } from "./state.ts";
import { word } from "./text.ts";
import type { Tone } from "./ui.tsx";

const rolloutWords: Partial<Record<RolloutState, string>> = {
	[RolloutState.RUNNING]: "updating",
	[RolloutState.PAUSED]: "update paused",
	[RolloutState.WAITING]: "waits for promotion",
};

// serviceTags returns what a service does besides running.
export const serviceTags = (s: ServiceSummary) => [rolloutWords[s.rollout]].filter((tag) => tag !== undefined);

export const running = (s: ServiceSummary) => s.progress?.running ?? 0;

export type TaskFacts = Pick<TaskSummary, "state" | "health" | "nodeDown">;

export const taskFacts = ({ task, nodeDown }: TaskEntry): TaskFacts => ({
	state: task?.status?.state ?? 0,
	health: task?.status?.health?.state ?? 0,
	nodeDown,
});

export function taskState(t: TaskFacts): [Tone, string] {
	if (t.nodeDown) return ["bad", "node down"];
	const name = word(TaskState, t.state);
	if (t.state === TaskState.FAILED || t.state === TaskState.REJECTED) return ["bad", name];
	if (t.state >= TaskState.COMPLETE) return ["quiet", name];
	if (t.health === HealthState.UNHEALTHY) return ["bad", "unhealthy"];
	if (t.state !== TaskState.RUNNING) return ["busy", name];
	return t.health === HealthState.STARTING ? ["busy", "starting"] : ["good", name];
}

// nodeRole returns "leader", "manager" or "".
export function nodeRole(n: NodeSummary): string {
	if (!n.manager) return "";
	return allManagers.value.some(({ manager: m }) => m?.leader && m.hostname === n.hostname) ? "leader" : "manager";
}

// nodeTags returns why a node takes no new tasks, unless it is down.
export const nodeTags = (n: NodeSummary) =>
	[
		n.state !== NodeState.READY && n.state !== NodeState.DOWN && word(NodeState, n.state),
		n.availability === NodeAvailability.DRAIN && "drained",
		n.availability === NodeAvailability.PAUSE && "paused",
	].filter((tag) => typeof tag === "string");

// chosenImage returns the image to run after the user has edited the field with the current image. If the name
// or the tag has changed, the old digest is dropped: otherwise it would still run, under the new tag.
export function chosenImage(current: string, typed: string): string {
	const [name = "", digest] = typed.trim().split("@", 2);
	const [oldName, oldDigest] = current.split("@", 2);
	return digest === oldDigest && name !== oldName ? name : typed.trim();
}
