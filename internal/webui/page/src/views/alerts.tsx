// The alerts that are open, and who receives them.
import { alerts } from "../api.ts";
import { Affected, ObjectLink, problems, rank, StateBadge, stateWord } from "../condition.tsx";
import { type Alert, AlertKind, type AlertReceiverEntry } from "../gen/warren/v1/alert_pb.ts";
import { EventObject } from "../gen/warren/v1/event_pb.ts";
import { seesCluster, tick } from "../state.ts";
import { Table } from "../table.tsx";
import { word } from "../text.ts";
import { Age, Badge, For, Loaded, marked, Page, Panel, Remedy } from "../ui.tsx";

// useAlertInputs returns values that change when the alerts should be loaded again. No stream reports
// alerts, and some of them begin with the time alone, so this also happens every 15 s.
export const useAlertInputs = () => [
	Math.floor(tick.value / 3),
	problems.value.map((p) => `${p.object} ${p.name} ${p.condition.state}`).join(),
];

const Description = ({ of: a }: { of: Alert }) => (
	<>
		<p class="reason">{marked(a.problem)}</p>
		{a.remedy && <Remedy text={a.remedy} />}
		<Affected of={a} />
	</>
);

function Delivery({ of: { receiver, delivery } }: { of: AlertReceiverEntry }) {
	if (receiver?.paused) return <Badge tone="quiet">paused</Badge>;
	if (!delivery) return <span class="quiet">no message yet</span>;
	return (
		<>
			<p class="head">
				<Badge tone={delivery.error ? "bad" : "good"}>{delivery.error ? "failed" : "delivered"}</Badge>
				<span class="quiet">
					<Age of={delivery.at} /> ago
				</span>
			</p>
			{delivery.error && <p class="reason">{delivery.error}</p>}
		</>
	);
}

export function Alerts() {
	return (
		<Page title="Alerts">
			<Loaded load={(signal) => alerts.listAlerts({}, { signal })} inputs={useAlertInputs()}>
				{(list) => (
					<>
						<Table
							items={list.alerts}
							id={(a) => a.key}
							text={(a) => `${a.objectName} ${word(EventObject, a.object)} ${stateWord(a)} ${a.problem}`}
							empty="No alert is open."
							columns={[
								{
									name: "About",
									cell: (a) => (
										<div class="lines">
											<ObjectLink object={a.object} name={a.objectName} />
											<small class="quiet">{word(EventObject, a.object)}</small>
										</div>
									),
									sort: (a) => a.objectName,
								},
								{
									name: "Condition",
									cell: (a) => (
										<p class="head">
											{a.state ? <StateBadge of={a} /> : <Badge tone="warn">warning</Badge>}{" "}
											{a.since && <For since={a.since} />}
										</p>
									),
									sort: rank,
								},
								{ name: "Problem", cell: (a) => <Description of={a} />, text: true },
							]}
						/>
						{seesCluster() && (
							<Panel title="Receivers">
								<Table
									items={list.receivers}
									name="receivers"
									id={(r) => r.receiver?.name ?? ""}
									empty="Nobody receives these alerts. Add a receiver: warrenctl alert create --help"
									columns={[
										{ name: "Name", cell: (r) => r.receiver?.name },
										{ name: "Kind", cell: (r) => word(AlertKind, r.receiver?.kind ?? 0) },
										{ name: "Last message", cell: (r) => <Delivery of={r} />, text: true },
										{ name: "Waiting", cell: (r) => r.waiting, number: true },
									]}
								/>
							</Panel>
						)}
					</>
				)}
			</Loaded>
		</Page>
	);
}
