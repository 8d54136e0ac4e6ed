// What the views say about services, tasks and nodes.
import { HealthState } from "./gen/warren/v1/health_pb.ts";
import { JobState } from "./gen/warren/v1/job_pb.ts";
import { NodeAvailability, NodeState } from "./gen/warren/v1/node_pb.ts";
import type { NodeSummary, ServiceSummary, TaskSummary } from "./gen/warren/v1/overview_pb.ts";
import { RolloutState } from "./gen/warren/v1/service_pb.ts";
import { TaskState } from "./gen/warren/v1/task_pb.ts";
import { needsHelp, programRuns } from "./state.ts";
import { word } from "./text.ts";
import type { Tone } from "./ui.tsx";

const jobTones: Partial<Record<JobState, Tone>> = { [JobState.COMPLETE]: "good", [JobState.FAILED]: "bad" };

export function serviceState(s: ServiceSummary): [Tone, string] {
	const p = s.progress;
	if (s.rollout === RolloutState.PAUSED) return ["bad", "update paused"];
	if (needsHelp(s)) return ["bad", p?.unhealthy ? "unhealthy" : "stuck"];
	if (s.rollout === RolloutState.WAITING) return ["busy", "waits for promotion"];
	if (s.rollout === RolloutState.RUNNING) return ["busy", "updating"];
	if (programRuns(s)) return ["busy", "running"];
	if (s.job > JobState.RUNNING) return [jobTones[s.job] ?? "quiet", word(JobState, s.job)];
	if (!p?.converged) return ["busy", p && p.running > p.desired ? "stopping" : "starting"];
	if (p.desired === 0) return ["quiet", "scaled to 0"];
	return ["good", "running"];
}

export function taskState(t: Pick<TaskSummary, "state" | "health">): [Tone, string] {
	if (t.health === HealthState.UNHEALTHY) return ["bad", "unhealthy"];
	const name = word(TaskState, t.state);
	switch (t.state) {
		case TaskState.RUNNING:
			return t.health === HealthState.STARTING ? ["busy", "starting"] : ["good", name];
		case TaskState.FAILED:
		case TaskState.REJECTED:
		case TaskState.LOST:
			return ["bad", name];
		case TaskState.COMPLETE:
		case TaskState.SHUTDOWN:
			return ["quiet", name];
	}
	return ["busy", name];
}

export function nodeState(n: Pick<NodeSummary, "state" | "availability">): [Tone, string] {
	if (n.state !== NodeState.READY) return ["bad", word(NodeState, n.state)];
	if (n.availability === NodeAvailability.DRAIN) return ["busy", "drained"];
	if (n.availability === NodeAvailability.PAUSE) return ["busy", "paused"];
	return ["good", "ready"];
}

// chosenImage returns the image to run after the user has edited the field with the current image. If the name
// or the tag has changed, the old digest is dropped: otherwise it would still run, under the new tag.
export function chosenImage(current: string, typed: string): string {
	const [name = "", digest] = typed.trim().split("@", 2);
	const [oldName, oldDigest] = current.split("@", 2);
	return digest === oldDigest && name !== oldName ? name : typed.trim();
}
