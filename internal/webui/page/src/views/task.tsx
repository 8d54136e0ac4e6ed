// One task: what its node reports, its output, and a shell in it.
import { useSignal } from "@preact/signals";
import { tasks } from "../api.ts";
import { EventObject } from "../gen/warren/v1/event_pb.ts";
import { ExecService } from "../gen/warren/v1/exec_pb.ts";
import { TaskState } from "../gen/warren/v1/task_pb.ts";
import { Logs } from "../logs.tsx";
import { taskFacts, taskState } from "../service.ts";
import { Shell } from "../shell.tsx";
import { may, tasksByService } from "../state.ts";
import { Badge, Facts, For, Image, Loaded, NodeLink, Page, Panel, ServiceLink } from "../ui.tsx";
import { Total, useTasks } from "../usage.tsx";
import { Why } from "../why.tsx";
import { taskName } from "./service.tsx";

export function TaskPage({ id }: { id: string }) {
	const shell = useSignal(false);
	const live = [...tasksByService.value.values()].flat().find((t) => t.id === id);
	return (
		<Loaded load={(signal) => tasks.getTask({ ref: id }, { signal })} inputs={[id, live]}>
			{({ entry }) => {
				const t = entry?.task;
				if (!entry || !t) return null;
				const [tone, text] = taskState(taskFacts(entry));
				const running = t.status?.state === TaskState.RUNNING && !entry.nodeDown;
				return (
					<Page
						title={taskName(entry)}
						kind="Task"
						aside={
							running &&
							may(ExecService.method.execTask) && (
								<button
									type="button"
									aria-pressed={shell.value}
									onClick={() => {
										shell.value = !shell.value;
									}}
								>
									Shell
								</button>
							)
						}
					>
						<Facts
							facts={[
								[
									"State",
									[
										<Badge key="state" tone={tone}>
											{text}
										</Badge>,
										!entry.nodeDown && <For key="since" since={t.status?.since} />,
									],
								],
								["Service", <ServiceLink key="service" name={t.serviceName} />],
								["Node", entry.nodeHostname && <NodeLink key="node" name={entry.nodeHostname} />],
								["Address", t.status?.address],
								["IPv6 address", entry.ipv6Address],
								["Public IPv6 address", entry.publicIpv6Address],
								["Image", <Image key="image" name={entry.image} />],
								["Starts", t.status?.attempt],
							]}
						/>
						{running && <Use service={t.serviceId} node={t.nodeId} task={id} />}
						{shell.value && (
							<Panel title="Shell">
								<Shell task={id} />
							</Panel>
						)}
						{tone !== "good" && (
							<Panel title="Why">
								<Why object={EventObject.TASK} name={id} state={live ?? t.status?.state} />
							</Panel>
						)}
						<Panel title="Output">
							<Logs target={{ case: "task", value: id }} name={taskName(entry)} />
						</Panel>
					</Page>
				);
			}}
		</Loaded>
	);
}

function Use({ service, node, task }: { service: string; node: string; task: string }) {
	const used = useTasks({ service, node }).get(task);
	return <Total of={new Map(used && [[task, used]])} />;
}
