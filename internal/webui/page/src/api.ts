// Calls of the API. Single calls use fetch. Each stream uses a WebSocket, which the Go package
// dashboard connects with the managers: see stream.go there.
import { create, type DescMessage, type DescMethodStreaming, fromBinary, toBinary } from "@bufbuild/protobuf";
import { Code, ConnectError, createClient, type StreamResponse, type Transport } from "@connectrpc/connect";
import { createConnectTransport } from "@connectrpc/connect-web";
import { AlertService } from "./gen/warren/v1/alert_pb.ts";
import { ClusterService } from "./gen/warren/v1/cluster_pb.ts";
import { EventService } from "./gen/warren/v1/event_pb.ts";
import { ExecService } from "./gen/warren/v1/exec_pb.ts";
import { ExplainService } from "./gen/warren/v1/explain_pb.ts";
import { HistoryService } from "./gen/warren/v1/history_pb.ts";
import { ImageService } from "./gen/warren/v1/image_pb.ts";
import { LogService } from "./gen/warren/v1/log_pb.ts";
import { NetworkService } from "./gen/warren/v1/network_pb.ts";
import { NodeService } from "./gen/warren/v1/node_pb.ts";
import { OverviewService } from "./gen/warren/v1/overview_pb.ts";
import { RouteService } from "./gen/warren/v1/route_pb.ts";
import { ScheduleService } from "./gen/warren/v1/schedule_pb.ts";
import { SecretService } from "./gen/warren/v1/secret_pb.ts";
import { ServiceService } from "./gen/warren/v1/service_pb.ts";
import { StackService } from "./gen/warren/v1/stack_pb.ts";
import { SystemService } from "./gen/warren/v1/system_pb.ts";
import { TaskService } from "./gen/warren/v1/task_pb.ts";
import { VolumeService } from "./gen/warren/v1/volume_pb.ts";

const single = createConnectTransport({ baseUrl: "/api", useBinaryFormat: true, useHttpGet: false });

// Queue holds received messages until the reader takes them.
class Queue<T> implements AsyncIterable<T> {
	private items: T[] = [];
	private ended = false;
	private error: unknown;
	private wake = () => {};

	put(item: T) {
		this.items.push(item);
		this.wake();
	}
	end(error?: unknown) {
		if (!this.ended) {
			this.ended = true;
			this.error = error;
			this.wake();
		}
	}
	async *[Symbol.asyncIterator]() {
		for (;;) {
			for (const item of this.items.splice(0)) yield item;
			if (this.items.length > 0) continue;
			if (this.ended) {
				if (this.error !== undefined) throw this.error;
				return;
			}
			await new Promise<void>((resolve) => {
				this.wake = resolve;
			});
		}
	}
}

// failure returns the error in the last message of a stream, whose form is that of Connect's
// EndStreamResponse.
function failure(text: string): ConnectError | undefined {
	const error = text ? JSON.parse(text).error : undefined;
	if (!error) return undefined;
	const name = String(error.code ?? "unknown").replace(/(^|_)([a-z])/g, (_, _2, letter) => letter.toUpperCase());
	return new ConnectError(error.message ?? "", Code[name as keyof typeof Code] ?? Code.Unknown);
}

const transport: Transport = {
	unary: (...args) => single.unary(...args),
	async stream<I extends DescMessage, O extends DescMessage>(
		method: DescMethodStreaming<I, O>,
		signal: AbortSignal | undefined,
		_timeout: unknown,
		_header: unknown,
		input: AsyncIterable<Parameters<typeof create<I>>[1]>,
	): Promise<StreamResponse<I, O>> {
		const scheme = location.protocol === "https:" ? "wss:" : "ws:";
		const socket = new WebSocket(`${scheme}//${location.host}/api/${method.parent.typeName}/${method.name}`);
		socket.binaryType = "arraybuffer";
		const received = new Queue<ReturnType<typeof fromBinary<O>>>();
		socket.onmessage = ({ data }) => {
			if (typeof data === "string") received.end(failure(data));
			else received.put(fromBinary(method.output, new Uint8Array(data)));
		};
		socket.onclose = () => received.end(new ConnectError("the connection was lost", Code.Unavailable));
		signal?.addEventListener("abort", () => {
			received.end(new ConnectError("canceled", Code.Canceled));
			socket.close();
		});
		await new Promise<void>((resolve) => {
			socket.onopen = () => resolve();
			socket.onerror = () => resolve(); // onclose has the error
		});
		(async () => {
			for await (const message of input) {
				if (socket.readyState !== WebSocket.OPEN) return;
				socket.send(toBinary(method.input, create(method.input, message)) as Uint8Array<ArrayBuffer>);
			}
			if (method.methodKind !== "server_streaming" && socket.readyState === WebSocket.OPEN) socket.send("");
		})();
		const messages = (async function* () {
			try {
				yield* received;
			} finally {
				socket.close();
			}
		})();
		return {
			stream: true,
			service: method.parent,
			method,
			header: new Headers(),
			trailer: new Headers(),
			message: messages,
		};
	},
};

export const alerts = createClient(AlertService, transport);
export const clusters = createClient(ClusterService, transport);
export const events = createClient(EventService, transport);
export const exec = createClient(ExecService, transport);
export const explain = createClient(ExplainService, transport);
export const history = createClient(HistoryService, transport);
export const images = createClient(ImageService, transport);
export const logs = createClient(LogService, transport);
export const networks = createClient(NetworkService, transport);
export const nodes = createClient(NodeService, transport);
export const overview = createClient(OverviewService, transport);
export const routes = createClient(RouteService, transport);
export const schedules = createClient(ScheduleService, transport);
export const secrets = createClient(SecretService, transport);
export const services = createClient(ServiceService, transport);
export const stacks = createClient(StackService, transport);
export const system = createClient(SystemService, transport);
export const tasks = createClient(TaskService, transport);
export const volumes = createClient(VolumeService, transport);
export { transport };

// message returns the text of an error, without Connect's code in front.
export const message = (error: unknown) =>
	(error instanceof Error ? error.message : String(error)).replace(/^\[\w+\] /, "");

// all loads every page of a list.
export async function all<P extends { nextPageToken: string }, T>(
	load: (pageToken: string) => Promise<P>,
	items: (page: P) => T[],
) {
	const found: T[] = [];
	for (let token = ""; ; ) {
		const page = await load(token);
		found.push(...items(page));
		token = page.nextPageToken;
		if (!token) return found;
	}
}
