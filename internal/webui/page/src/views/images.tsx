// The images that services run, and those that users have pushed to the cluster.
import { useSignal } from "@preact/signals";
import { all, images } from "../api.ts";
import { useChanges } from "../events.tsx";
import { EventObject } from "../gen/warren/v1/event_pb.ts";
import { type ImageEntry, ImageService } from "../gen/warren/v1/image_pb.ts";
import { allServices, collator, may } from "../state.ts";
import { Table } from "../table.tsx";
import { bytes, millis, shortImage } from "../text.ts";
import { Age, Image, Loaded, marked, Page, Panel, ServiceLink, serviceLinks } from "../ui.tsx";

export function Images() {
	const users = new Map<string, string[]>();
	for (const s of allServices.value) users.set(s.image, [...(users.get(s.image) ?? []), s.name]);
	return (
		<Page title="Images">
			<Table
				items={[...users].sort(([a], [b]) => collator.compare(a, b))}
				id={([image]) => image}
				text={([image, services]) => `${image} ${services.join(" ")}`}
				empty="No service runs an image yet."
				columns={[
					{ name: "Image in use", cell: ([image]) => <Image name={image} />, sort: ([image]) => image, text: true },
					{
						name: "Digest",
						cell: ([image]) => image.includes("@") && <code>{image.split("@sha256:")[1]?.slice(0, 12)}</code>,
					},
					{
						name: "Services",
						cell: ([, services]) => serviceLinks(services),
						sort: ([, services]) => services.join(),
						text: true,
					},
				]}
			/>
			{may(ImageService.method.listNewerImages) && <Newer />}
			<Pushed />
		</Page>
	);
}

// Newer asks the registries only when the user wants it, because they limit the number of requests.
function Newer() {
	const checks = useSignal(0);
	const check = (
		<button type="button" onClick={() => checks.value++}>
			Check
		</button>
	);
	return (
		<Panel title="Newer images" aside={check}>
			{checks.value === 0 ? (
				<p class="empty">The check asks the registries, as warrenctl image outdated does.</p>
			) : (
				<Loaded load={(signal) => images.listNewerImages({}, { signal })} inputs={[checks.value]}>
					{({ services }) => (
						<Table
							items={services.filter((s) => s.newer.length > 0 || s.problem)}
							name="newer"
							id={(s) => s.service}
							empty="All services run the newest images."
							columns={[
								{ name: "Service", cell: (s) => <ServiceLink name={s.service} />, sort: (s) => s.service },
								{ name: "Runs", cell: (s) => <Image name={s.image} />, text: true },
								{ name: "Newer", cell: (s) => s.newer.map((n) => shortImage(n.image)).join(", "), text: true },
								{ name: "Remark", cell: (s) => marked(s.problem || s.obstacle?.text || ""), text: true },
							]}
						/>
					)}
				</Loaded>
			)}
		</Panel>
	);
}

const nameOf = (e: ImageEntry) => e.image?.meta?.id.replace(/^docker\.io\/(library\/)?/, "") ?? "";

function Pushed() {
	const changes = useChanges(EventObject.IMAGE);
	const load = () =>
		all(
			(pageToken) => images.listImages({ pageToken }),
			(p) => p.images,
		);
	return (
		<Panel title="Pushed to the cluster">
			<Loaded load={load} inputs={[changes]}>
				{(list) => (
					<Table
						items={list}
						name="pushed"
						id={(e) => e.image?.meta?.id ?? ""}
						text={(e) => `${nameOf(e)} ${e.image?.pushedBy} ${e.services.join(" ")}`}
						empty="No images. Push one: warrenctl image push IMAGE"
						columns={[
							{ name: "Image", cell: (e) => <Image name={nameOf(e)} />, sort: nameOf, text: true },
							{
								name: "Size",
								cell: (e) => bytes(e.image?.sizeBytes ?? 0),
								sort: (e) => Number(e.image?.sizeBytes),
								number: true,
							},
							{ name: "Platforms", cell: (e) => e.image?.platforms.join(", ") },
							{
								name: "Pushed",
								cell: (e) => (
									<span>
										<Age of={e.image?.pushedAt} /> ago by {e.image?.pushedBy}
									</span>
								),
								sort: (e) => -millis(e.image?.pushedAt),
							},
							{ name: "On nodes", cell: (e) => e.nodes.length, number: true },
							{ name: "Used by", cell: (e) => e.services.length > 0 && serviceLinks(e.services) },
						]}
					/>
				)}
			</Loaded>
		</Panel>
	);
}
