import { CallError, Canceled, EffectError } from "../common/errors.js";
import { randomToken, stringify } from "../common/json.js";
import { runningHandler, shared } from "../common/shared.js";
import type { Duration } from "../entity/context.js";
import { duration, type Entity, rejectOptions } from "../entity/entity.js";
import type {
  Arguments,
  ChunkOf,
  HandlerOf,
  IndexesOf,
  MethodName,
  ReplyOf,
} from "../entity/types.js";
import type { Workflow, WorkflowHandle } from "../workflow/workflow.js";
import { type Filter, type Page, parametersOf } from "./find.js";
import { callLine, Socket, type SocketConstructor } from "./socket.js";
import { maxSilence, Subscriber, type Subscription, serverSentNotices } from "./subscription.js";
import { Token } from "./token.js";
import {
  answersOf,
  backoff,
  callId,
  closedError,
  errorOf,
  escape,
  failure,
  isTransient,
  Monitor,
  problemError,
  Watchdog,
} from "./transport.js";

export interface ClientOptions {
  /** The URLs of nodes. The client moves to the next when one fails, or is silent for two seconds. The default is $MESHNODE_HTTP, or else that of `meshnode dev`. */
  addresses?: string | string[];
  /** A bearer token, or a function that is asked again before its token expires. Without `addresses`, the default is $MESHNODE_APP_TOKEN. */
  token?: string | (() => string | Promise<string>);
  /** Whether calls and subscriptions share one WebSocket, or its class. The default is true in browsers. */
  socket?: boolean | SocketConstructor;
  /** The default of each call's `timeout`. */
  timeout?: number;
  /** For how many milliseconds after its start a call is retried. The default is 15,000; 0 disables retries. */
  retryFor?: number;
}

export interface CallOptions {
  /** Milliseconds for the call and its retries. Without it, the method's own timeout applies to each attempt. */
  timeout?: number;
  /** A durable entity applies only the first call with this key in 24 h, and repeats its result. */
  idempotencyKey?: string;
  /**
   * Lets a handler call another entity's method, or send it a message, outside its own commit. That is not rolled back,
   * repeats if the handler runs again unless it has a fixed id such as `ctx.callId`, and can deadlock until its deadline.
   */
  independent?: boolean;
  /** Cancels the call, which then throws the signal's reason. Its outcome is unknown. */
  signal?: AbortSignal;
}

export interface SendOptions extends Omit<CallOptions, "idempotencyKey"> {
  /** Postpones the delivery. */
  after?: Duration;
  /** Sending the same id again adds no second call. The default is random. */
  id?: string;
}

export interface SubscribeOptions {
  /** The id of the last notice that you processed. */
  after?: string;
  signal?: AbortSignal;
}

/** "open" starts each connection, and "gap" reports missed events. Read the state after either. Emitted events and their gaps are `transient`. */
export type Notice<T = any> =
  | { type: "open"; id: string; seq: number; transient?: never }
  | { type: "event"; id: string; seq: number; data: T; transient?: true }
  | { type: "gap"; id: string; seq: number; missed?: number; transient?: true };

/** The chunks of one call, which starts with the iteration. Leaving the loop early cancels it. */
export interface Stream<Chunk, Reply> extends AsyncIterable<Chunk> {
  /** The committed reply. Reading it throws until the iteration has completed. */
  readonly reply: Reply;
}

const maxDeadlineLag = 1000; // lets the node report a timeout first, because it may know the outcome
const maxMethodTimeout = 3_600_000;
const idExpiresEarly = 428; // the status of a call whose method may run for longer than its id is valid
const resultTimeout = 30_000; // of a workflow's query Result
const runCanceled = 410;
const maxSocketBody = 128 << 10; // a larger request takes HTTP, where its refusal cannot close the socket

/** A request in the terms of HTTP. It has `call` if the socket can carry it. */
interface Request {
  method: "GET" | "POST";
  path: string;
  headers: Record<string, string>;
  body?: string;
  call?: { method: string; key: string; stream: boolean };
}

/**
 * Calls entities over HTTP or one WebSocket. It retries a call only if that cannot apply it twice. To type the
 * calls, name the entities: `new Client<typeof counter | typeof chat>()`.
 */
export class Client<E extends Entity = Entity> {
  #addresses: string[];
  #monitors: Monitor[]; // empty if there is no other address to move to
  #current = 0;
  #clockOffset = 0; // of the store, in milliseconds
  #token: Token;
  #socket: Socket | undefined;
  #watchdogs = new Set<Watchdog>(); // of the running attempts
  #closed = false;
  #timeout: number | undefined;
  #retryFor: number;

  constructor(options: ClientOptions = {}) {
    // The app's token is valid only at its own node, so other addresses do not get it.
    const env = options.addresses ? {} : (globalThis.process?.env ?? {});
    this.#token = new Token(options.token ?? env.MESHNODE_APP_TOKEN);
    this.#addresses = [options.addresses ?? (env.MESHNODE_HTTP || "http://127.0.0.1:7180")]
      .flat()
      .map((address) => {
        if (!/^https?:\/\/./.test(address))
          throw new TypeError(`address ${address}: want a URL such as http://127.0.0.1:7180`);
        return new URL(address).href.replace(/\/$/, "");
      });
    if (this.#addresses.length === 0) throw new TypeError("addresses is empty");
    this.#monitors =
      this.#addresses.length > 1 ? this.#addresses.map((address) => new Monitor(address)) : [];
    const {
      socket = "WebSocket" in globalThis &&
        ("document" in globalThis || "importScripts" in globalThis),
    } = options;
    if (socket === true && !globalThis.WebSocket)
      throw new TypeError(
        "socket: this runtime has no WebSocket; pass a class, such as that of the package ws",
      );
    if (socket)
      this.#socket = new Socket(socket === true ? WebSocket : socket, this.#addresses, this.#token);
    this.#timeout = options.timeout;
    this.#retryFor = options.retryFor ?? 15_000;
  }

  /** The URLs of the nodes. */
  get addresses(): string[] {
    return [...this.#addresses];
  }

  /** The socket's id in presence and in `ctx.caller`, once it has connected. Reconnects keep it. */
  get connection(): string | undefined {
    return this.#socket?.connection;
  }

  /** Ends the subscriptions, fails the calls, and closes the socket for good. */
  close() {
    this.#closed = true;
    this.#watchdogs.forEach((watchdog) => watchdog.abort(closedError("unknown")));
    this.#socket?.close();
  }

  /** Calls a method, such as "counter.Add", and returns its reply. It throws a CallError if the call fails. */
  async call<N extends MethodName<E>>(
    method: N,
    key: string,
    ...args: Arguments<HandlerOf<E, N>, CallOptions>
  ): Promise<ReplyOf<HandlerOf<E, N>>> {
    return (
      await this.#post(method, key, args[0], args[1] ?? {}, { accept: "application/json" }).next()
    ).value;
  }

  /** Calls a method and yields its chunks. It never retries after the first chunk. */
  stream<N extends MethodName<E>>(
    method: N,
    key: string,
    ...args: Arguments<HandlerOf<E, N>, CallOptions>
  ): Stream<ChunkOf<HandlerOf<E, N>>, ReplyOf<HandlerOf<E, N>>> {
    const call = () =>
      this.#post(method, key, args[0], args[1] ?? {}, { accept: "application/x-ndjson" });
    let result: { reply: any } | undefined;
    const chunks = (async function* () {
      result = { reply: yield* call() };
    })();
    return {
      [Symbol.asyncIterator]: () => chunks,
      get reply() {
        if (!result)
          throw new Error("the stream has no reply yet: iterate over all its chunks first");
        return result.reply;
      },
    };
  }

  /** Sends a message, which the cluster delivers despite crashes, and returns its id. It needs a store. */
  async send<N extends MethodName<E, "methods">>(
    method: N,
    key: string,
    ...args: Arguments<HandlerOf<E, N>, SendOptions>
  ): Promise<string> {
    const { id = randomToken(), after, timeout, signal, independent, ...unknown } = args[1] ?? {};
    rejectOptions("send", unknown);
    if (!independent && runningHandler()) {
      throw new EffectError(
        `client.send of ${method} would not be rolled back with this handler; use ctx.send, or pass { independent: true }`,
      );
    }
    if (!id) throw new TypeError("the id is empty");
    const headers: Record<string, string> = {
      "mesh-durable": escape(id, "id"),
      prefer: "respond-async",
    };
    if (after) headers["mesh-delay"] = escape(duration(after)!, "after");
    await this.#post(method, key, args[0], { timeout, signal, independent }, headers).next();
    return id;
  }

  /** Returns a page of the entities of a durable kind whose value in an index matches. */
  async find<K extends E["kind"], N extends keyof IndexesOf<E, K> & string>(
    kind: K,
    index: N,
    {
      timeout,
      signal,
      ...filter
    }: Filter<IndexesOf<E, K>[N]> & Pick<CallOptions, "timeout" | "signal"> = {},
  ): Promise<Page<IndexesOf<E, K>[N]>> {
    let path = `/v1/entities/${escape(kind, "kind")}?index=${escape(index, "index")}`;
    for (const [name, value] of Object.entries(parametersOf(filter)))
      if (value !== undefined) path += `&${name}=${escape(`${value}`, name)}`;
    const page = (
      await this.#request(
        { method: "GET", path, headers: { accept: "application/json" } },
        { timeout, signal },
      ).next()
    ).value;
    for (const match of page.entities)
      if (typeof match.value === "bigint") match.value = Number(match.value); // an index holds floats
    return page;
  }

  /** Yields an entity's events and who is present. `presence` is your own value, of at most 1 KiB; null only observes. */
  subscribe<T = any, P = any>(
    kind: E["kind"],
    key: string,
    options: SubscribeOptions & { presence: NoInfer<P> | null },
  ): Subscription<T, P>;
  /** Yields an entity's events. It reconnects until you leave the loop, or a node refuses it for good. */
  subscribe<T = any>(
    kind: E["kind"],
    key: string,
    options?: SubscribeOptions,
  ): AsyncGenerator<Notice<T>, void>;
  subscribe(
    kind: string,
    key: string,
    { after, presence, signal }: SubscribeOptions & { presence?: unknown } = {},
  ): AsyncGenerator<unknown, void> {
    const subscriber = new Subscriber(kind, key, after, presence);
    const setPresence = (value: unknown) => {
      if (stringify(value, "presence") === subscriber.presence) return;
      if (!this.#socket || presence === undefined)
        throw new TypeError(
          "setPresence needs the client's option socket, and the subscription's option presence",
        );
      subscriber.setPresence(value);
    };
    return Object.assign(this.#follow(subscriber, signal), { setPresence });
  }

  /** Makes the attempts of one subscription. */
  async *#follow(
    subscriber: Subscriber,
    signal: AbortSignal | undefined,
  ): AsyncGenerator<unknown, void> {
    const { kind, key } = subscriber;
    if (["", ".", ".."].includes(key))
      throw new TypeError(`cannot subscribe to the key "${key}": a URL path cannot hold it`);
    const path = `/v1/entities/${escape(kind, "kind")}/${escape(key, "key")}/events`;
    try {
      for (
        let failures = 0, refusals = 0, retrying = false;
        !this.#closed;
        failures++, retrying = true
      ) {
        const index = this.#current;
        const watchdog = new Watchdog(
          signal,
          this.#socket ? Infinity : maxSilence,
          this.#watchdogs,
        );
        try {
          const url = path + subscriber.query();
          const notices = this.#socket
            ? subscriber.notices(this.#socket, watchdog.signal)
            : serverSentNotices(
                await this.#fetch(
                  { method: "GET", path: url },
                  new Headers({ accept: "text/event-stream" }),
                  index,
                  watchdog,
                ),
                watchdog,
              );
          for await (const notice of notices) {
            failures = refusals = 0;
            yield subscriber.apply(notice);
          }
        } catch (cause) {
          signal?.throwIfAborted();
          if (this.#closed) return;
          // A restarted cluster answers 404 until an app has announced the kind.
          const resumable = retrying ? [404, 504] : [504];
          if (this.#needsToken(cause) && refusals++ < 2) resumable.push(401); // the expiry, and then the cached token
          if (
            cause instanceof CallError &&
            !isTransient(cause, retrying) &&
            !resumable.includes(cause.status)
          )
            throw cause;
        } finally {
          watchdog.close();
        }
        this.#current = (index + 1) % this.#addresses.length;
        await backoff(failures, Infinity, signal);
      }
    } finally {
      subscriber.close();
    }
  }

  /** Returns the handle of a workflow's run, which need not exist yet. */
  workflow<Input = any, Result = any>(
    workflow: Workflow<string, Input, Result> | string,
    id: string,
  ): WorkflowHandle<Input, Result> {
    const kind = typeof workflow === "string" ? workflow : workflow.kind;
    this.#socket?.queries.add(`${kind}.Result`).add(`${kind}.Status`);
    const call = (method: string, request: unknown, options?: CallOptions) =>
      (this as Client<any> as Client).call(`${kind}.${method}`, id, request, options);
    return {
      start: (...args) => call("Start", args[0], args[1]),
      signal: (name, value, options) => call("Signal", { name, value }, options),
      cancel: ({ force, ...options } = {}) => call("Cancel", { force }, options),
      status: (options) => call("Status", undefined, options),
      result: ({ timeout = Infinity, signal } = {}) =>
        awaitResult((timeout) => call("Result", undefined, { timeout, signal }), timeout),
      events: (options) => this.subscribe(kind, id, options),
    };
  }

  #post(
    method: string,
    key: string,
    request: unknown,
    options: CallOptions,
    extra: Record<string, string>,
  ): AsyncGenerator<any, any> {
    const { timeout, idempotencyKey, signal, independent, ...rest } = options;
    rejectOptions(method, rest);
    const path = `/v1/call/${escape(method, "method")}?key=${escape(key, "key")}`;
    const body = request === undefined ? undefined : stringify(request, "request");
    const post: Request = {
      method: "POST",
      path,
      body,
      headers: { "content-type": "application/json", ...extra },
    };
    // A handler's call carries its trace context, and must not queue behind the call that runs the handler.
    if (!this.#socket || extra["mesh-durable"] || runningHandler())
      return this.#request(post, options);
    if ((body?.length ?? 0) <= maxSocketBody)
      post.call = { method, key, stream: extra.accept === "application/x-ndjson" };
    return this.#inTurn(this.#socket.turn(method, key), post, options);
  }

  /** Makes a request in its turn, which ends once it can no longer be retried. */
  async *#inTurn(
    turn: ReturnType<Socket["turn"]>,
    request: Request,
    options: CallOptions,
  ): AsyncGenerator<any, any> {
    let { timeout = this.#timeout } = options;
    try {
      if (turn?.ready) {
        const start = performance.now();
        const watchdog = new Watchdog(options.signal, timeout ?? Infinity);
        await watchdog
          .before(turn.ready, "behind earlier calls to the entity")
          .finally(() => (watchdog.close(), options.signal?.throwIfAborted()));
        if (timeout !== undefined) timeout -= performance.now() - start;
      }
      return yield* this.#request(request, { ...options, timeout }, turn?.done);
    } finally {
      turn?.done();
    }
  }

  /** Makes the attempts of one request. It yields the chunks, and returns the reply. */
  async *#request(
    request: Request,
    options: CallOptions,
    onChunk?: () => void,
  ): AsyncGenerator<any, any> {
    const { method, headers: extra } = request;
    const { timeout = this.#timeout, idempotencyKey, signal } = options;
    const run = runningHandler();
    await run?.committed(); // the call must not reveal uncommitted state
    const headers = new Headers(extra);
    const parent = shared.current?.getStore()?.metadata?.traceparent ?? "";
    if (/^[\da-f-]+$/.test(parent)) headers.set("traceparent", parent);
    if (run && method === "POST" && !options.independent) headers.set("mesh-from-handler", "true");
    const start = performance.now();
    const left = (limit = Infinity) => limit - (performance.now() - start);
    const retryFor = Math.min(this.#retryFor, timeout ?? Infinity);
    const lifetime =
      timeout ?? retryFor + (extra.accept === "application/x-ndjson" ? maxMethodTimeout : 0);
    if (idempotencyKey !== undefined) headers.set("idempotency-key", idempotencyKey);
    else if (method === "POST" && !headers.has("mesh-durable"))
      headers.set("mesh-call-id", callId(this.#clockOffset + lifetime));
    let [extended, renewed] = [false, false];
    let unknown: CallError | undefined; // the last attempt that may have been executed
    for (let attempt = 0; ; attempt++) {
      if (this.#closed) throw closedError(unknown ? "unknown" : "not-executed");
      const index = this.#current;
      const watchdog = new Watchdog(signal, left(timeout) + maxDeadlineLag, this.#watchdogs);
      let streamed = false;
      let error: CallError;
      try {
        for await (const message of this.#attempt(
          request,
          headers,
          () => left(timeout),
          index,
          watchdog,
        )) {
          if ("reply" in message) return message.absent ? undefined : message.reply;
          if ("error" in message)
            throw problemError(
              message.error,
              request.call && !streamed ? "not-executed" : "unknown",
              message.retry_after,
            );
          if (!("chunk" in message)) continue;
          streamed = true;
          onChunk?.();
          yield message.chunk;
        }
        throw new Error("the response is incomplete");
      } catch (cause) {
        signal?.throwIfAborted();
        error = failure(cause, this.#addresses[index]!);
        if (this.#closed) error = closedError(error.outcome);
      } finally {
        watchdog.close();
      }
      if (error.outcome === "unknown") unknown = error;
      if (
        error.status === idExpiresEarly &&
        error.outcome !== "answered" &&
        !unknown &&
        !extended
      ) {
        headers.set("mesh-call-id", callId(this.#clockOffset + lifetime + maxMethodTimeout));
        extended = true;
        continue;
      }
      if (unknown && headers.has("mesh-call-id")) headers.set("mesh-retry", "true");
      const renew: boolean = !renewed && this.#needsToken(error);
      renewed ||= renew;
      const transient = renew || isTransient(error, attempt > 0);
      if (transient || watchdog.signal.aborted)
        this.#current = (index + 1) % this.#addresses.length;
      const round = Math.floor(attempt / this.#addresses.length);
      if (!streamed && transient && (await backoff(round, left(retryFor), signal, error))) continue;
      if (unknown && error.outcome === "not-executed") throw unknown;
      if (unknown) error.outcome = "unknown";
      throw error;
    }
  }

  /** Yields the answers to one attempt, over either transport. */
  async *#attempt(
    request: Request,
    headers: Headers,
    left: () => number,
    index: number,
    watchdog: Watchdog,
  ): AsyncGenerator<any> {
    const timed = () => (
      left() < Infinity && headers.set("mesh-timeout", duration(Math.max(left(), 1))!), headers
    );
    const { call, body } = request;
    if (!call) return yield* answersOf(await this.#fetch(request, timed(), index, watchdog));
    watchdog.signal.throwIfAborted();
    const operation = this.#socket!.open("call", () => callLine(call, timed(), body));
    try {
      for await (const line of operation.lines(watchdog.signal)) {
        this.#setClock(line.store_time);
        if (line.query) this.#socket!.queries.add(call.method);
        else if ("reply" in line) this.#socket!.queries.delete(call.method); // a deploy may have made it a method
        yield line;
      }
    } finally {
      operation.close();
    }
  }

  async #fetch(
    { method, path, body }: Omit<Request, "headers">,
    headers: Headers,
    index: number,
    watchdog: Watchdog,
  ): Promise<Response> {
    const token = await (this.#token.renewable
      ? watchdog.before(this.#token.get(), "waiting for the token")
      : this.#token.get());
    if (token) headers.set("authorization", `Bearer ${token}`);
    const response = await fetch(this.#addresses[index] + path, {
      method,
      headers,
      body,
      signal: watchdog.watch(this.#monitors[index]).signal,
    });
    this.#setClock(Number(response.headers.get("mesh-store-time")));
    if (response.status === 401) this.#token.discard(token);
    if (!response.ok) throw await errorOf(response);
    return response;
  }

  #setClock(storeTime: number | undefined) {
    if (storeTime) this.#clockOffset = storeTime * 1000 - Date.now();
  }

  #needsToken(error: unknown): boolean {
    return (
      this.#token.renewable &&
      error instanceof CallError &&
      error.status === 401 &&
      error.outcome !== "answered"
    );
  }
}

/** Repeats the query Result. One that fails late has no time left for its retries, so a transient failure gets a second call. */
async function awaitResult(ask: (timeout?: number) => Promise<any>, timeout: number): Promise<any> {
  const deadline = performance.now() + timeout;
  for (let failed = false; ; ) {
    const left = deadline - performance.now();
    try {
      return await ask(left < resultTimeout ? left : undefined);
    } catch (error) {
      if (!(error instanceof CallError)) throw error;
      if (error.status === runCanceled) throw new Canceled(error.message);
      if (
        performance.now() >= deadline ||
        (error.status !== 504 && (failed || !isTransient(error, false)))
      )
        throw error;
      failed = error.status !== 504;
    }
  }
}
