// A backend's call passes through these modules:
//
// 1. `requests` waits for room in the method's window. `attempts` gives the call its id, and decides
//    what follows each failure.
// 2. `nodes` picks the address, and `pool` its `link`: one unordered socket, which writes all calls
//    of a turn of the event loop in one frame.
// 3. Without an open link, or if the call is large, the same `request` goes over HTTP.

import { duration } from "../common/duration.js";
import { EffectError } from "../common/errors.js";
import { randomToken, stringify } from "../common/json.js";
import { rejectOptions } from "../common/options.js";
import { runningHandler } from "../common/shared.js";
import type { Authority } from "../types/context.js";
import type { Entity } from "../types/entity.js";
import type {
  Arguments,
  ChunkOf,
  HandlerOf,
  IndexesOf,
  MethodName,
  QueryName,
  ReplyOf,
} from "../types/signatures.js";
import type { Workflow } from "../types/workflow.js";
import { type Filter, findAsCaller, findTarget, type Page, parametersOf } from "./find.js";
import type { WorkflowHandle } from "./handle.js";
import { workflowHandle } from "./handle.js";
import { percentEncode, quote } from "./http.js";
import { Nodes } from "./nodes.js";
import type {
  CallOptions,
  ClientOptions,
  SendOptions,
  SubscribeOptions,
  ViewOptions,
} from "./options.js";
import { Call, Get, type Params } from "./request.js";
import { Requests } from "./requests.js";
import { follow, type Notice, Subscriber, type Subscription } from "./subscription.js";
import { type Callers, callersOf, parseAddress, type TokenSource } from "./token.js";
import { Target, type Watch, watchOf } from "./watch.js";

/** The page of the index N of the kind K, with the results of the query Q. */
export type PageOf<
  E extends Entity,
  K extends E["kind"],
  N extends keyof IndexesOf<E, K>,
  Q extends string,
> = Page<IndexesOf<E, K>[N], [Q] extends [never] ? never : ReplyOf<HandlerOf<E, `${K}.${Q}`>>>;

/** Gives the React hooks a client's internals, even if a bundler loads the SDK twice. */
export const nodesOf = Symbol.for("meshnode.nodes");
export const callersOfClient = Symbol.for("meshnode.callers");

/** The chunks of one call, which starts with the iteration. Leaving the loop early cancels it. */
export interface Stream<Chunk, Reply> extends AsyncIterable<Chunk> {
  /** The committed reply. Reading it throws until the iteration has completed. */
  readonly reply: Reply;
}

/**
 * Calls entities. Concurrent calls share a WebSocket, so share one client in your process. It retries
 * a call only if that cannot apply it twice.
 * To type the calls, name the entities: `new Client<typeof counter | typeof chat>()`.
 */
export class Client<E extends Entity = Entity> {
  #nodes: Nodes;
  #requests: Requests;
  #callers: Callers;

  constructor(options?: ClientOptions);
  /** @internal */
  constructor(options: ClientOptions, parent: Client<any>, callers: Callers);
  constructor(options: ClientOptions = {}, parent?: Client<any>, callers?: Callers) {
    const {
      addresses,
      token,
      identityClaims,
      ignoredClaims,
      socket,
      fetch,
      timeout,
      retryFor,
      retryBudget,
      ...unknown
    } = options;
    rejectOptions("Client", unknown);
    this.#nodes = parent ? parent.#nodes : new Nodes(options);
    this.#requests = parent ? parent.#requests : new Requests(this.#nodes, options);
    this.#callers = callers ?? this.#nodes.callers;
  }

  /**
   * Returns a view for one user, or with null for the anonymous one. It shares this client's
   * connections, needs no `close`, and never has this client's own rights.
   */
  withToken(token: TokenSource, { address, ...unknown }: ViewOptions = {}): Client<E> {
    rejectOptions("withToken", unknown);
    const callers = callersOf(token, {
      rules: this.#nodes.rules,
      tokenOnly: true,
      address: address ? parseAddress(address) : undefined,
    });
    return new Client<E>({}, this, callers);
  }

  /** The URLs of the nodes. */
  get addresses(): string[] {
    return [...this.#nodes.addresses];
  }

  /** The socket's id in presence and in `ctx.caller`, once it has connected. Reconnects keep it. */
  get connection(): string | undefined {
    return (this.#nodes.socket ?? this.#nodes.pool)?.connection;
  }

  /** @internal */
  get [nodesOf](): Nodes {
    return this.#nodes;
  }

  /** @internal */
  get [callersOfClient](): Callers {
    return this.#callers;
  }

  /**
   * Makes a browser ask its `token` function again. Later calls have the new token, even if you do
   * not await this. If it has another user (see `identityClaims`), the earlier calls and
   * subscriptions fail, and the hooks drop their data. If only other claims differ, the watches are
   * evaluated again, and the earlier calls finish with their own token.
   */
  async refreshToken(): Promise<void> {
    await this.#nodes.session?.refresh();
  }

  /** Ends the subscriptions and watches, fails the calls, and closes the socket for good. */
  close() {
    if (this.#callers === this.#nodes.callers) this.#nodes.close();
  }

  /**
   * Calls a method, such as "counter.Add", and returns its reply. It throws a CallError if the call
   * fails.
   */
  async call<N extends MethodName<E>>(
    method: N,
    key: string,
    ...args: Arguments<HandlerOf<E, N>, CallOptions>
  ): Promise<ReplyOf<HandlerOf<E, N>>> {
    const [request, options] = args;
    return await this.#requests.reply(
      new Call(method, key, bodyOf(request), {}),
      this.#callers(),
      options ?? {},
    );
  }

  /** Calls a method and yields its chunks. It never retries after the first chunk. */
  stream<N extends MethodName<E>>(
    method: N,
    key: string,
    ...args: Arguments<HandlerOf<E, N>, CallOptions>
  ): Stream<ChunkOf<HandlerOf<E, N>>, ReplyOf<HandlerOf<E, N>>> {
    const [request, options] = args;
    const caller = this.#callers();
    const call = () =>
      this.#requests.stream(
        new Call(method, key, bodyOf(request), {}, true),
        caller,
        options ?? {},
      );
    let result: { reply: any } | undefined;
    const chunks = (async function* () {
      result = { reply: yield* call() };
    })();
    return {
      [Symbol.asyncIterator]: () => chunks,
      get reply() {
        if (!result) {
          throw new Error("the stream has no reply yet: iterate over all its chunks first");
        }
        return result.reply;
      },
    };
  }

  /**
   * Sends a message, which the cluster delivers despite crashes, and returns its id. It needs a
   * store.
   */
  async send<N extends MethodName<E, "methods">>(
    method: N,
    key: string,
    ...args: Arguments<HandlerOf<E, N>, SendOptions>
  ): Promise<string> {
    const { id = randomToken(), after, timeout, signal, independent, ...unknown } = args[1] ?? {};
    rejectOptions("send", unknown);
    if (!independent && runningHandler()) {
      throw new EffectError(
        `client.send of ${method} would not be rolled back with this handler; ` +
          "use ctx.send, or pass { independent: true }",
      );
    }
    if (!id) throw new TypeError("the id is empty");
    quote(id, "id");
    const params: Params = after ? { durable: id, delay: duration(after)! } : { durable: id };
    const message = new Call(method, key, bodyOf(args[0]), params);
    await this.#requests.reply(message, this.#callers(), { timeout, signal, independent });
    return id;
  }

  /**
   * Returns a page of the entities of a durable kind whose value in an index matches. It sees only
   * committed states, so a method needs `independent` to search its own kind or a participant's.
   * An end user finds only the entities whose `Authorize` admits them.
   */
  async find<
    K extends E["kind"],
    N extends keyof IndexesOf<E, K> & string,
    Q extends QueryName<E, K> = never,
  >(
    kind: K,
    index: N,
    {
      timeout,
      signal,
      independent,
      asCaller,
      ...filter
    }: Filter<IndexesOf<E, K>[N], Q> &
      Authority &
      Pick<CallOptions, "timeout" | "signal" | "independent"> = {},
  ): Promise<PageOf<E, K, N, Q>> {
    if (asCaller) rejectOptions("find with asCaller", { timeout, signal, independent });
    let path = `/v1/entities/${percentEncode(kind, "kind")}?index=${percentEncode(index, "index")}`;
    for (const [name, value] of Object.entries(parametersOf(filter))) {
      if (value !== undefined) path += `&${name}=${percentEncode(`${value}`, name)}`;
    }
    const page = asCaller
      ? await findAsCaller(kind, index, filter)
      : await this.#requests.reply(new Get(path), this.#callers(), {
          timeout,
          signal,
          independent,
        });
    for (const match of page.entities) {
      if (typeof match.value === "bigint") {
        match.value = Number(match.value); // an index holds floats
      }
    }
    return page;
  }

  /** Watches a query, such as "board.Notes". Its request has at most 4 KiB. */
  watch<N extends MethodName<E, "queries">>(
    query: N,
    key: string,
    ...args: Arguments<HandlerOf<E, N>, Pick<CallOptions, "signal">>
  ): Watch<ReplyOf<HandlerOf<E, N>>> {
    const { signal, ...unknown } = args[1] ?? {};
    rejectOptions("watch", unknown);
    return watchOf(this.#nodes, this.#callers(), new Target(query, key, args[0]), signal);
  }

  /** Watches a page of `find`, including the result of each match's `query`. */
  watchFind<
    K extends E["kind"],
    N extends keyof IndexesOf<E, K> & string,
    Q extends QueryName<E, K> = never,
  >(
    kind: K,
    index: N,
    { signal, ...filter }: Filter<IndexesOf<E, K>[N], Q> & Pick<CallOptions, "signal"> = {},
  ): Watch<PageOf<E, K, N, Q>> {
    return watchOf(this.#nodes, this.#callers(), findTarget(kind, index, filter), signal);
  }

  /**
   * Yields an entity's events and who is present. `presence` is your own value, of at most 1 KiB;
   * null only observes.
   */
  subscribe<T = any, P = any>(
    kind: E["kind"],
    key: string,
    options: SubscribeOptions & { presence: NoInfer<P> | null },
  ): Subscription<T, P>;
  /**
   * Yields an entity's events. It reconnects until you leave the loop, or a node refuses it for
   * good.
   */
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
      if (presence === undefined) {
        throw new TypeError("setPresence needs the subscription's option presence");
      }
      subscriber.setPresence(value);
    };
    return Object.assign(follow(this.#nodes, this.#callers(), subscriber, signal), { setPresence });
  }

  /** Returns the handle of a workflow's run, which need not exist yet. */
  workflow<Input = any, Result = any>(
    workflow: Workflow<string, Input, Result> | string,
    id: string,
  ): WorkflowHandle<Input, Result> {
    const kind = typeof workflow === "string" ? workflow : workflow.kind;
    this.#nodes.socket?.queries.add(`${kind}.Result`).add(`${kind}.Status`);
    return workflowHandle({
      caller: this.#callers,
      call: async (method, request, options = {}, caller = this.#callers()) =>
        await this.#requests.reply(
          new Call(`${kind}.${method}`, id, bodyOf(request), {}),
          caller,
          options,
        ),
      wait: async (method, request, options, caller) => {
        const call = new Call(
          `${kind}.${method}`,
          id,
          bodyOf(request),
          method === "Start" ? { wait: "true" } : {},
        );
        call.awaitsRun = true;
        return await this.#requests.reply(call, caller, options);
      },
      subscribe: (options) => (this as Client<any> as Client).subscribe(kind, id, options),
      isOrdered: this.#nodes.socket !== undefined,
    });
  }
}

function bodyOf(request: unknown): string | undefined {
  return request === undefined ? undefined : stringify(request, "request");
}
