import { type Duration, duration } from "../common/duration.js";
import { parse, stringify } from "../common/json.js";
import { rejectOptions } from "../common/options.js";
import type { Access, Context, QueryContext } from "../types/context.js";
import type { Entity, Handler, Index, IndexValue } from "../types/entity.js";
import type { InputOf, OutputOf, Schema } from "../types/schema.js";
import type {
  Empty,
  Handles,
  IndexValues,
  OwnHandle,
  Signatures,
  ValidParticipants,
} from "../types/signatures.js";

const maxIndexes = 8;

/** The handlers that the node calls by itself, by their names in lower case. */
const hooks = new Map([
  ["authorize", { name: "Authorize", type: "query" }],
  ["presencechanged", { name: "PresenceChanged", type: "method" }],
]);

type IndexFunction<S> = (state: S) => IndexValue | null | undefined;
type Indexes<S> = Record<string, IndexFunction<S> | { version?: number; value: IndexFunction<S> }>;
type Participants = Record<string, Record<string, string | Entity>>;
type Handlers<Ctx, Names extends string, R, P, K, Own, All extends string = string> = {
  [N in Names]: (
    ctx: Ctx,
    request: N extends "Authorize"
      ? Access<NoInfer<All>>
      : N extends keyof R
        ? OutputOf<R[N]>
        : any,
    participants: N extends keyof P
      ? Handles<P[N], N extends keyof R ? InputOf<R[N]> : unknown, K, NoInfer<Own>>
      : undefined,
  ) => N extends "Authorize" ? boolean | Promise<boolean> : unknown;
};

/**
 * The state, handlers and options of a kind. The names of the methods M and the queries Q are the
 * separate parameters MN and QN, because the compiler needs them for the handlers' arguments,
 * before it can infer M and Q.
 */
export interface Definition<
  S,
  M,
  Q = Empty,
  R = Empty,
  K extends string = string,
  MN extends string = string,
  QN extends string = string,
  I = Empty,
  P = Empty,
> {
  /** The state of a new entity. Each entity gets a copy, and must keep its top-level members. */
  state: S;
  /**
   * Handlers that change an entity, one at a time. Each returns its reply; an async generator first
   * yields chunks. The node calls one named `PresenceChanged` after the presence set has changed.
   */
  methods: M & Handlers<Context<S, NoInfer<K>, NoInfer<MN>>, MN, R, P, K, OwnHandle<K, MN | QN, R>>;
  /**
   * Handlers that read an entity, concurrently and without waiting for its methods.
   *
   * One named `Authorize` gets an Access, and decides what end users may do with the entity: call
   * it, subscribe to it, find it, or make it a participant. Only the result true admits.
   */
  queries?: Q & Handlers<QueryContext<S>, QN, R, P, K, OwnHandle<K, QN, R>, MN | QN>;
  /**
   * The methods and queries that only your handlers, timers and operators can reach, whatever the
   * policy says. List those that trust their request, such as the target of a `replyTo`.
   */
  internal?: readonly NoInfer<MN | QN>[];
  /**
   * Queries that read the state in the owner's memory, without asking the store. They are cheaper,
   * and work while the store is down. After a failover they may miss changes for a second, or for as
   * long as the store is down; so may the `Authorize` that guards them.
   */
  cachedReads?: readonly NoInfer<QN>[];
  /**
   * Makes methods and queries transactions. Each names the fields of its request that hold a key or
   * a list of keys, and their kind. The handler's third argument has a handle, or an array of them,
   * per field. To type the handles of another kind, give its entity in place of its name. A field
   * written as `"to?"` may be absent, null or empty, and its handle is then undefined.
   */
  participants?: P & NoInfer<ValidParticipants<P, MN | QN, Signatures<M & Q, R>>>;
  /**
   * The values by which `client.find` finds a durable entity; null or undefined leaves it out. When
   * a function returns other values for the same data, raise its `version`, which starts at 1. A
   * new `schema` alone needs no new version.
   */
  indexes?: I & Indexes<NoInfer<S>>;
  /**
   * Standard Schemas by method or query. The handler receives the output, and an invalid request
   * fails with status 400.
   */
  requests?: R & NoInfer<{ [N in keyof R]: N extends MN | QN ? Schema : never }>;
  /** Time limits by method or query. The default is 5 s. */
  timeouts?: NoInfer<{ [N in MN | QN]?: Duration }>;
  /**
   * How messages and timers are retried after the handler has failed, by method. The defaults are
   * 12 `attempts`, and a `backoff` that starts at 100 ms and doubles. Unavailable nodes and the
   * status 503 do not count.
   */
  retries?: NoInfer<{ [N in MN]?: { attempts?: number; backoff?: Duration } }>;
  /**
   * "durable", the default, needs a node with a store. With "memory", a crash loses the node's
   * entities.
   */
  storage?: "durable" | "memory";
  /**
   * Deletes an entity that has neither changed its state or rows nor published an event for this
   * long. If you add or shorten it, it applies to an existing entity at its next write, or by
   * `meshnode entity migrate`. If you lengthen or remove it, that applies to all at once.
   */
  expire?: Duration;
  /**
   * By method or query, caps how many of its handlers run on one node at once, for calls and
   * messages together. Set it to what a dependency can serve, or to "auto" for a cap that follows
   * the latency. A single number instead caps the messages and timers of the whole kind.
   */
  concurrency?: number | NoInfer<{ [N in MN | QN]?: number | "auto" }>;
  /** The version of the state's shape. The default is 1. */
  schema?: number;
  /**
   * Converts a state of an older schema. It runs on each call until one changes the state or a row.
   * `meshnode entity migrate` converts all stored states, after which you can drop old cases.
   */
  migrate?: (state: any, schema: number) => NoInfer<S>;
}

/** Defines a kind of entity. Pass the result to `serve`. */
export function entity<
  K extends string,
  S,
  M,
  Q = Empty,
  R = Empty,
  MN extends string = never,
  QN extends string = never,
  I = Empty,
  const P extends Participants = Empty,
>(
  kind: K,
  definition: Definition<S, M, Q, R, K, MN, QN, I, P>,
): Entity<K, S, Signatures<M, R>, Signatures<Q, R>, IndexValues<I>> {
  const { state, storage = "durable", expire, schema = 1, migrate } = definition;
  const concurrency =
    typeof definition.concurrency === "object" ? undefined : definition.concurrency;
  if (storage !== "durable" && storage !== "memory") {
    throw new TypeError(`${kind}: storage ${storage}: want "durable" or "memory"`);
  }
  if (!Number.isInteger(schema) || schema < 1) {
    throw new RangeError(`${kind}: schema ${schema}: want an integer from 1`);
  }
  if (concurrency !== undefined && !(Number.isInteger(concurrency) && concurrency >= 1)) {
    const value = JSON.stringify(concurrency);
    throw new RangeError(
      `${kind}: concurrency ${value}: want an integer from 1, or values by method`,
    );
  }
  if (schema > 1 && !migrate) {
    throw new TypeError(`${kind}: schema ${schema} needs a migrate function`);
  }
  const indexes = Object.entries(definition.indexes ?? {}).map(([name, index]) =>
    indexOf(`${kind}: indexes.${name}`, name, index),
  );
  if (indexes.length > maxIndexes) {
    throw new RangeError(`${kind}: ${indexes.length} indexes; want at most ${maxIndexes}`);
  }
  if (indexes.length > 0 && storage === "memory") {
    throw new TypeError(`${kind}: an in-memory kind cannot have indexes; make it durable`);
  }
  return {
    kind,
    state: parse(stringify(state, "state")),
    storage,
    expire: duration(expire),
    concurrency,
    schema,
    migrate,
    indexes,
    handlers: handlersOf(kind, definition),
  };
}

function indexOf(where: string, name: string, index: any): Index {
  const options = typeof index === "function" ? { value: index } : { ...index };
  const { version = 1, value, ...unknown } = options;
  if (typeof value !== "function") {
    throw new TypeError(`${where}: want a function of the state, or { version, value }`);
  }
  rejectOptions(where, unknown);
  if (!/^[\w-]{1,48}$/.test(name)) {
    throw new TypeError(`${where}: want a name of 1 to 48 letters, digits, _ and -`);
  }
  if (!Number.isInteger(version) || version < 1 || version >= 2 ** 32) {
    throw new RangeError(`${where}: version ${version}: want a 32-bit integer from 1`);
  }
  return { name, version, value };
}

/** The built-in methods of every kind. */
const reservedNames = new Set([
  "CheckAccess",
  "CountStates",
  "DeleteState",
  "DeleteTimer",
  "EditState",
  "FindStates",
  "ImportState",
  "IndexState",
  "InspectRows",
  "InspectState",
  "ListStates",
  "MigrateStates",
  "PurgeState",
  "VisitState",
  "WatchEvents",
]);

function handlersOf(kind: string, definition: Record<string, any>): Map<string, Handler> {
  const {
    state,
    storage,
    expire,
    concurrency,
    schema,
    migrate,
    indexes,
    methods = {},
    queries = {},
    requests = {},
    timeouts = {},
    retries = {},
    participants = {},
    internal = [],
    cachedReads = [],
    ...unknown
  } = definition;
  rejectOptions(kind, unknown);
  const caps = typeof concurrency === "object" ? concurrency : {};
  const lists = Object.entries({ internal, cachedReads });
  for (const [option, names] of lists) {
    if (!Array.isArray(names)) throw new TypeError(`${kind}: ${option}: want an array of names`);
  }
  const handlers = new Map<string, Handler>();
  for (const group of [methods, queries]) {
    for (const name of Object.keys(group)) {
      if (reservedNames.has(name)) throw new TypeError(`${kind}: the name ${name} is reserved`);
      checkHook(kind, name, group === queries);
      if (handlers.has(name)) throw new TypeError(`${kind}: ${name} is both a method and a query`);
      if (name in requests && !requests[name]?.["~standard"]) {
        throw new TypeError(`${kind}: requests.${name}: want a Standard Schema`);
      }
      const { attempts, backoff, ...misspelled } = retries[name] ?? {};
      rejectOptions(`${kind}: retries.${name}`, misspelled);
      const options = {
        request: requests[name],
        timeout: duration(timeouts[name]),
        concurrency: concurrencyOf(`${kind}: concurrency.${name}`, caps[name]),
        attempts,
        backoff: duration(backoff),
      };
      const fields = participantsOf(`${kind}: participants.${name}`, participants[name], storage);
      handlers.set(name, {
        run: group[name].bind(group),
        query: group === queries,
        internal: internal.includes(name),
        cachedRead: cachedReads.includes(name),
        participants: fields,
        ...options,
      });
    }
  }
  for (const [option, byName] of Object.entries({ requests, timeouts, retries, participants })) {
    checkNames(kind, handlers, option, Object.keys(byName));
  }
  checkNames(kind, handlers, "concurrency", Object.keys(caps));
  for (const [option, names] of lists) checkNames(kind, handlers, option, names);
  const cachedMethod = cachedReads.find((name: string) => !handlers.get(name)!.query);
  if (cachedMethod) throw new TypeError(`${kind}: cachedReads: ${cachedMethod} is not a query`);
  return handlers;
}

/** Throws if an option names a handler to which it cannot apply. */
function checkNames(kind: string, handlers: Map<string, Handler>, option: string, names: string[]) {
  for (const name of names) {
    const handler = handlers.get(name);
    if (!handler || (handler.query && option === "retries")) {
      throw new TypeError(`${kind}: ${option}.${name}: there is no such method`);
    }
  }
}

/**
 * Throws for a hook that the node would never call. Without Authorize, the entity would be
 * unguarded.
 */
function checkHook(kind: string, name: string, query: boolean) {
  const hook = hooks.get(name.replaceAll("_", "").toLowerCase());
  const type = query ? "query" : "method";
  if (!hook || (hook.name === name && hook.type === type)) return;
  throw new TypeError(
    `${kind}: ${name}: the node calls only a ${hook.type} named ${hook.name}; ` +
      "declare that, or choose another name",
  );
}

function participantsOf(
  where: string,
  fields: Participants[string] = {},
  storage?: string,
): Handler["participants"] {
  if (typeof fields !== "object" || Array.isArray(fields)) {
    throw new TypeError(`${where}: want kinds by field, such as { to: "account" }`);
  }
  const participants = Object.entries(fields).map(([field, value]) => {
    const kind = typeof value === "string" ? value : value?.kind;
    if (!kind) throw new TypeError(`${where}.${field}: want the name of a kind, or its entity`);
    if (storage === "memory") {
      throw new TypeError(`${where}: an in-memory kind cannot have participants; make it durable`);
    }
    return field.endsWith("?")
      ? { field: field.slice(0, -1), kind, optional: true }
      : { field, kind };
  });
  return participants.length > 0 ? participants : undefined;
}

function concurrencyOf(label: string, value: any): Handler["concurrency"] {
  if (value === undefined || value === "auto" || (Number.isInteger(value) && value >= 1))
    return value;
  throw new RangeError(`${label} ${JSON.stringify(value)}: want an integer from 1, or "auto"`);
}
