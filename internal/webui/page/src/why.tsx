// What `warrenctl why` shows: causes and remedies.
import { explain } from "./api.ts";
import { isProblem } from "./condition.tsx";
import type { Condition } from "./gen/warren/v1/condition_pb.ts";
import type { EventObject } from "./gen/warren/v1/event_pb.ts";
import type { Cause } from "./gen/warren/v1/explain_pb.ts";
import { Loaded, marked, Panel, Remedy } from "./ui.tsx";

// Why explains an object that has no condition. It asks the managers again when `state` has changed.
export function Why({ object, name, state }: { object: EventObject; name: string; state: unknown }) {
	return (
		<Loaded load={(signal) => explain.explain({ object, ref: name }, { signal })} inputs={[object, name, state]}>
			{(why) => (why.causes.length > 0 ? <Causes of={why.causes} /> : <p>{marked(why.actual)}</p>)}
		</Loaded>
	);
}

// MoreCauses shows the causes of a problem besides the one that its condition names.
export function MoreCauses({ object, name, condition }: { object: EventObject; name: string; condition?: Condition }) {
	if (!isProblem(condition)) return null;
	return (
		<Loaded
			load={(signal) => explain.explain({ object, ref: name }, { signal })}
			inputs={[object, name, condition]}
			quiet
		>
			{({ causes }) => {
				const shown = causes.filter((c) => c.message !== condition?.reason);
				return (
					shown.length > 0 && (
						<Panel title="More causes">
							<Causes of={shown} />
						</Panel>
					)
				);
			}}
		</Loaded>
	);
}

const Causes = ({ of }: { of: Cause[] }) => (
	<div class="why">
		{of.map((cause) => (
			<div key={cause.message}>
				<p>{marked(cause.message)}</p>
				{cause.remedy && <Remedy text={cause.remedy} />}
			</div>
		))}
	</div>
);
