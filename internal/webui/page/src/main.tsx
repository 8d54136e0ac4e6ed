import type { DescMethodUnary } from "@bufbuild/protobuf";
import { render } from "preact";
import { Link, Route, Switch, useLocation } from "wouter-preact";
import { Confirmation } from "./act.tsx";
import { alerts, transport } from "./api.ts";
import { isProblem, problems, toneOf } from "./condition.tsx";
import { Events } from "./events.tsx";
import { AddressService } from "./gen/warren/v1/address_pb.ts";
import { ClusterService } from "./gen/warren/v1/cluster_pb.ts";
import { NodeService } from "./gen/warren/v1/node_pb.ts";
import { SecretKind } from "./gen/warren/v1/secret_pb.ts";
import { allStacks, clusterName, connected, follow, may, problem, refused, user } from "./state.ts";
import "./style.css";
import { Loaded, Page } from "./ui.tsx";
import { Addresses } from "./views/addresses.tsx";
import { Alerts, useAlertInputs } from "./views/alerts.tsx";
import { Check } from "./views/check.tsx";
import { Images } from "./views/images.tsx";
import { Networks, Routes, Schedules, Secrets } from "./views/lists.tsx";
import { Managers } from "./views/managers.tsx";
import { NodePage, Nodes } from "./views/nodes.tsx";
import { NetworkPage, SchedulePage, SecretPage } from "./views/objects.tsx";
import { Overview } from "./views/overview.tsx";
import { ServicePage } from "./views/service.tsx";
import { Jobs, Services } from "./views/services.tsx";
import { StackPage, Stacks } from "./views/stacks.tsx";
import { TaskPage } from "./views/task.tsx";
import { VolumePage, Volumes } from "./views/volumes.tsx";

const menu = [
	["Overview", "Alerts", "Events"],
	["Services", "Stacks", "Jobs", "Schedules"],
	["Nodes", "Managers", "Check"],
	["Routes", "Addresses", "Networks", "Volumes", "Images", "Secrets"],
];

// needs has the calls of the views that not every role may open, by the first part of their paths.
const needs = new Map<string, DescMethodUnary>([
	["nodes", NodeService.method.listNodes],
	["managers", ClusterService.method.getCluster],
	["check", ClusterService.method.checkCluster],
	["addresses", AddressService.method.listAddresses],
]);

// forbidden returns the call of a view if the user may not make it.
function forbidden(view: string) {
	const method = needs.get(view.toLowerCase());
	return method && !may(method) ? method : undefined;
}

// Refusal makes a forbidden call, because the answer of the managers names the role that it needs.
const Refusal = ({ of }: { of: DescMethodUnary }) => (
	<Page title="Not allowed">
		<Loaded load={(signal) => transport.unary(of, signal, undefined, undefined, {})} inputs={[of]}>
			{() => null}
		</Loaded>
	</Page>
);

// Counted shows a number of problems, in the colour of the worst one.
function Counted({ of }: { of: Parameters<typeof toneOf>[0][] }) {
	if (of.length === 0) return null;
	const tone = of.some((c) => toneOf(c) === "bad") ? "bad" : "warn";
	return <span class={`count ${tone}`} data-count={of.length} title="With a problem" />;
}

// openAlerts returns no alerts if the user may not list them.
const openAlerts = (signal: AbortSignal) =>
	alerts.listAlerts({}, { signal }).then(
		(list) => list.alerts,
		() => [],
	);

function AlertCount() {
	return (
		<Loaded load={openAlerts} inputs={useAlertInputs()} quiet>
			{(open) => <Counted of={open} />}
		</Loaded>
	);
}

const plural = (kind: string) => (kind.endsWith("s") ? `${kind}es` : `${kind}s`);

// Count shows how many objects in a view have a problem.
function Count({ view }: { view: string }) {
	if (view === "Alerts") return <AlertCount />;
	const found =
		view === "Stacks" ? allStacks.value : problems.value.filter((p) => plural(p.kind) === view.toLowerCase());
	return <Counted of={found.map((p) => p.condition).filter(isProblem)} />;
}

async function signOut() {
	location.href = (await fetch("/sign-out", { method: "POST" })).url;
}

function Menu() {
	const [location] = useLocation();
	const groups = menu.map((group) => group.filter((title) => !forbidden(title))).filter((group) => group.length > 0);
	return (
		<nav class="menu" aria-label="Views">
			<p class="cluster">{clusterName.value || "Warren"}</p>
			{groups.map((group) => (
				<div key={group[0]}>
					{group.map((title) => {
						const path = title === "Overview" ? "/" : `/${title.toLowerCase()}`;
						const current = path === "/" ? location === path : location.startsWith(path);
						return (
							<Link key={path} href={path} aria-current={current ? "page" : undefined}>
								{title}
								<Count view={title} />
							</Link>
						);
					})}
				</div>
			))}
			{user && (
				<p class="user">
					{user}{" "}
					<button type="button" onClick={signOut}>
						Sign out
					</button>
				</p>
			)}
		</nav>
	);
}

function App() {
	const [path] = useLocation();
	const call = forbidden(path.split("/")[1] ?? "");
	if (refused.value) {
		return (
			<main class="wait">
				{problem.value} {user && <a href={location.pathname}>Sign in again</a>}
			</main>
		);
	}
	if (connected.value === undefined) {
		return <main class="wait">{problem.value ? `No manager answers: ${problem.value}` : "Connecting …"}</main>;
	}
	return (
		<>
			<a class="skip" href="#main">
				Skip to the content
			</a>
			<Menu />
			{!connected.value && (
				<p class="lost" role="alert">
					No manager answers, so this is the last known state: {problem.value}
				</p>
			)}
			{/* Each object has its own page, so that a page never shows values of another object. */}
			<Switch>
				{call && (
					<Route>
						<Refusal of={call} />
					</Route>
				)}
				<Route path="/" component={Overview} />
				<Route path="/services" component={Services} />
				<Route path="/services/:name/:tab?">{(p) => <ServicePage key={p.name} name={p.name} tab={p.tab} />}</Route>
				<Route path="/tasks/:id">{(p) => <TaskPage key={p.id} id={p.id} />}</Route>
				<Route path="/stacks" component={Stacks} />
				<Route path="/stacks/:name">{(p) => <StackPage key={p.name} name={p.name} />}</Route>
				<Route path="/jobs" component={Jobs} />
				<Route path="/schedules" component={Schedules} />
				<Route path="/schedules/:name">{(p) => <SchedulePage key={p.name} name={p.name} />}</Route>
				<Route path="/volumes/:name">{(p) => <VolumePage key={p.name} name={p.name} />}</Route>
				<Route path="/networks/:name">{(p) => <NetworkPage key={p.name} name={p.name} />}</Route>
				<Route path="/secrets/:name">{(p) => <SecretPage key={p.name} name={p.name} kind={SecretKind.SECRET} />}</Route>
				<Route path="/configs/:name">
					{(p) => <SecretPage key={`config ${p.name}`} name={p.name} kind={SecretKind.CONFIG} />}
				</Route>
				<Route path="/nodes" component={Nodes} />
				<Route path="/nodes/:name">{(p) => <NodePage key={p.name} name={p.name} />}</Route>
				<Route path="/managers" component={Managers} />
				<Route path="/addresses" component={Addresses} />
				<Route path="/check" component={Check} />
				<Route path="/alerts" component={Alerts} />
				<Route path="/images" component={Images} />
				<Route path="/routes" component={Routes} />
				<Route path="/networks" component={Networks} />
				<Route path="/volumes" component={Volumes} />
				<Route path="/secrets" component={Secrets} />
				<Route path="/events">
					<Page title="Events">
						<Events />
					</Page>
				</Route>
				<Route>
					<Page title="Not found">There is no such view.</Page>
				</Route>
			</Switch>
			<Confirmation />
		</>
	);
}

follow();
render(<App />, document.body);
