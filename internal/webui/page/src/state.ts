// The live state of the cluster, which the managers stream.
import { create, type DescMethod, getOption } from "@bufbuild/protobuf";
import { Code, ConnectError } from "@connectrpc/connect";
import { computed, signal } from "@preact/signals";
import { message, overview } from "./api.ts";
import { access, Role } from "./gen/warren/v1/access_pb.ts";
import { ConditionSchema, ConditionState } from "./gen/warren/v1/condition_pb.ts";
import { NodeService, NodeState } from "./gen/warren/v1/node_pb.ts";
import type {
	AddressSummary,
	ManagerSummary,
	NodeSummary,
	ServiceSummary,
	StackSummary,
	TaskSummary,
	VolumeSummary,
} from "./gen/warren/v1/overview_pb.ts";
import { RolloutState } from "./gen/warren/v1/service_pb.ts";

// The maps change in place. `version` increases with each message, and views read it to follow.
const nodeMap = new Map<string, NodeSummary>();
const serviceMap = new Map<string, ServiceSummary>();
const taskMap = new Map<string, TaskSummary>();
const stackMap = new Map<string, StackSummary>();
const volumeMap = new Map<string, VolumeSummary>();
const managerMap = new Map<string, ManagerSummary>();
const addressMap = new Map<string, AddressSummary>();
const maps = [taskMap, serviceMap, nodeMap, stackMap, volumeMap, managerMap, addressMap];
const version = signal(0);

export const connected = signal<boolean | undefined>(undefined); // undefined until the first answer
// How often the page has connected. Streams end with the connection, so effects that read one depend on
// this number.
export const connections = signal(0);
export const problem = signal(""); // why the page is not connected
export const refused = signal(false); // the managers answer, but the user may not see the cluster
const role = signal(Role.UNSPECIFIED);
// may reports whether the user's role may make a call. The API itself says which roles may.
export const may = (method: DescMethod) => getOption(method, access).roles.includes(role.value);
// seesCluster is false for the operator of a stack, to whom the managers send only this stack.
export const seesCluster = () => may(NodeService.method.listNodes);
export const clusterName = signal("");
// The person who has signed in at the managers. Others use a certificate, or `warrenctl dashboard`.
export const user = decodeURIComponent(/(?:^|; )__Host-warren-user=([^;]*)/.exec(document.cookie)?.[1] ?? "");
let clockAhead = 0; // of the manager, in ms

const same = <T>(a: T[] | undefined, b: T[]) => a?.length === b.length && a.every((item, i) => item === b[i]);

// sorted returns the objects by name. A list that has not changed stays the same array, so that it can be
// an input of a call.
function sorted<T>(map: Map<string, T>, name: (item: T) => string) {
	let last: T[] = [];
	return computed(() => {
		version.value;
		const next = [...map.values()].sort((a, b) => collator.compare(name(a), name(b)));
		if (!same(last, next)) last = next;
		return last;
	});
}

export const collator = new Intl.Collator("en", { numeric: true });
export const allNodes = sorted(nodeMap, (n) => n.hostname);
export const allServices = sorted(serviceMap, (s) => s.name);
export const allStacks = sorted(stackMap, (s) => s.name);
export const allVolumes = sorted(volumeMap, (v) => v.name);
export const allAddresses = sorted(addressMap, (a) => a.id);
export const allManagers = sorted(managerMap, (m) => m.manager?.hostname ?? "");

// grouped returns the tasks by key. A group that has not changed stays the same array, so that views
// draw only what is new.
function grouped(key: (task: TaskSummary) => string) {
	let last = new Map<string, TaskSummary[]>();
	return computed(() => {
		version.value;
		const groups = new Map<string, TaskSummary[]>();
		for (const task of taskMap.values()) {
			const group = groups.get(key(task));
			if (group) group.push(task);
			else groups.set(key(task), [task]);
		}
		for (const [name, group] of groups) {
			const before = last.get(name);
			if (before && same(before, group)) groups.set(name, before);
		}
		last = groups;
		return groups;
	});
}
export const tasksByNode = grouped((t) => t.nodeId);
export const tasksByService = grouped((t) => t.serviceId);
export const taskCount = computed(() => {
	version.value;
	return taskMap.size;
});

const servicesByName = computed(() => new Map(allServices.value.map((s) => [s.name, s])));

export function findNode(id: string) {
	version.value;
	return nodeMap.get(id);
}
export function findService(name: string) {
	return servicesByName.value.get(name) ?? serviceMap.get(name);
}

// tick changes every few seconds. What depends on the time reads it.
export const tick = signal(0);
setInterval(() => tick.value++, 5000);

// now returns the time on the manager, so that ages are right if the clock here is not.
export const now = () => Date.now() + clockAhead;

// Managers of earlier versions send no conditions. These two functions are the only places where the page
// judges an object itself.
function oldService({ progress: p }: ServiceSummary) {
	const unfinished = p?.stuckReason && !p.stuckAt ? ConditionState.DEGRADED : ConditionState.CHANGING;
	return create(ConditionSchema, { state: p?.converged ? ConditionState.WORKING : unfinished, reason: p?.reason });
}
function oldNode({ state, since }: NodeSummary) {
	return create(ConditionSchema, {
		state: state === NodeState.DOWN ? ConditionState.DOWN : ConditionState.WORKING,
		since,
	});
}

export const rollouts = computed(() =>
	allServices.value.filter((s) => s.rollout === RolloutState.RUNNING || s.rollout === RolloutState.WAITING),
);

// follow receives the state until the page is closed.
export async function follow() {
	for (let pause = 500; ; pause = Math.min(pause * 2, 5000)) {
		try {
			for await (const m of overview.watchOverview({})) {
				if (m.reset) {
					for (const map of maps) map.clear();
					role.value = m.role;
					connections.value++;
					clusterName.value = m.cluster;
				}
				for (const n of m.nodes) nodeMap.set(n.id, { ...n, condition: n.condition ?? oldNode(n) });
				for (const s of m.services) serviceMap.set(s.id, { ...s, condition: s.condition ?? oldService(s) });
				for (const t of m.tasks) taskMap.set(t.id, t);
				for (const s of m.stacks) stackMap.set(s.id, s);
				for (const v of m.volumes) volumeMap.set(v.id, v);
				for (const manager of m.managers) managerMap.set(manager.id, manager);
				for (const a of m.addresses) addressMap.set(a.id, a);
				for (const id of m.removed) maps.some((map) => map.delete(id));
				if (m.now) clockAhead = Number(m.now.seconds) * 1000 - Date.now();
				if (m.more) continue;
				version.value++;
				connected.value = true;
				pause = 500;
			}
		} catch (error) {
			problem.value = message(error);
			const { code } = ConnectError.from(error);
			refused.value = code === Code.PermissionDenied || code === Code.Unauthenticated;
			if (user && code === Code.Unauthenticated) problem.value = "Your session has ended.";
			if (refused.value) return;
		}
		// Without a first answer, there is no state that the page could show.
		if (connected.value) connected.value = false;
		await new Promise((resolve) => setTimeout(resolve, pause));
	}
}
