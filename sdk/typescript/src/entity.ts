import { EntityError } from "./errors.js";
import { parse, stringify } from "./json.js";

/** Milliseconds, or a string such as "90s", "1h30m" or "7d". */
export type Duration = number | string;

/** When a timer fires. `cron` has five fields, and `zone` is an IANA name. */
export type Schedule = { after: Duration } | { every: Duration } | { at: Date | string } | { cron: string; zone?: string };

/** One call to an entity. Its effects are committed together when the handler returns, or not at all. */
export interface Context<S> {
  /** Change it in place, or assign to it. */
  state: S;
  readonly key: string;
  /** Unique per kind, key, call and tick. In a durable kind, it is the same each time that the handler runs for this call. */
  readonly callId: string;
  /** The version of the committed state: 0 for a new or in-memory entity. */
  readonly version: number;
  /** Aborted when the node closes the request. The call's effects are then discarded. */
  readonly signal: AbortSignal;
  /** Schedules a call to a method of this entity, such as "Clear". It replaces the timer of that name. */
  setTimer(name: string, method: string, options: Schedule & { request?: unknown }): void;
  cancelTimer(name: string): void;
  /** Sends a message to a method such as "stock.Reserve" after the commit. `after` needs a durable kind. */
  send(method: string, key: string, request?: unknown, options?: { after?: Duration }): void;
  /** Sends an event to the entity's subscribers after the commit. */
  publish(event: unknown): void;
  /** Deletes the state and all timers, including those that this call sets. */
  delete(): void;
  /** Sends a provisional part of the reply at once. Await it to keep pace with the caller. */
  chunk(value: unknown): Promise<void>;
}

/** Handlers by method name. Each returns its reply; an async generator first yields chunks. */
export type Methods<S> = Record<string, (ctx: Context<S>, request: any) => unknown>;

/** The state, methods and options of a kind. */
export interface Definition<S, M> {
  /** The state of a new entity. Each entity gets a copy. */
  state: S;
  methods: M & Methods<S>;
  /** Time limits by method. The default is 5 s. */
  timeouts?: { [Name in keyof NoInfer<M>]?: Duration };
  /**
   * How messages and timers are retried after the handler has failed, by method. The defaults are 12 `attempts`, and a
   * `backoff` that starts at 100 ms and doubles. Unavailable nodes and the status 503 do not count.
   */
  retries?: { [Name in keyof NoInfer<M>]?: { attempts?: number; backoff?: Duration } };
  /** "durable", the default, needs a node with a store. With "memory", a crash loses the node's entities. */
  storage?: "durable" | "memory";
  /** Deletes an entity once its state has not changed for this long. */
  expire?: Duration;
  /** The version of the state's shape. The default is 1. */
  schema?: number;
  /** Converts a state of an older schema. It runs on each call until one changes the state. */
  migrate?: (state: any, schema: number) => NoInfer<S>;
}

/** A validated kind of entity. It holds no per-key state. */
export interface Entity<K extends string = string, S = any, M = any> extends Readonly<Definition<S, M>> {
  readonly kind: K;
  readonly schema: number;
}

/** Defines a kind of entity. Pass the result to `serve` or `fetchHandler`. */
export function entity<K extends string, S, M extends Methods<S>>(kind: K, definition: Definition<S, M>): Entity<K, S, M> {
  const { storage = "durable", schema = 1, migrate, methods, timeouts = {}, retries = {} } = definition;
  if (storage !== "durable" && storage !== "memory") throw new TypeError(`${kind}: storage ${storage}: want "durable" or "memory"`);
  if (!Number.isInteger(schema) || schema < 1) throw new RangeError(`${kind}: schema ${schema}: want an integer from 1`);
  if (schema > 1 && !migrate) throw new TypeError(`${kind}: schema ${schema} needs a migrate function`);
  for (const [option, byMethod] of Object.entries({ timeouts, retries })) {
    for (const name of Object.keys(byMethod)) {
      if (!Object.hasOwn(methods, name)) throw new TypeError(`${kind}: ${option}.${name}: there is no such method`);
    }
  }
  duration(definition.expire);
  return { ...definition, kind, storage, schema, state: parse(stringify(definition.state, "state")) };
}

/** Returns a duration in the node's format. It throws if a node would reject it. */
export function duration(value: Duration | undefined): string | undefined {
  const text = typeof value === "number" ? `${Math.ceil(value)}ms` : value;
  if (text === undefined || /^(0|((\d+(\.\d*)?|\.\d+)([nuµm]?s|m|h|d))+)$/.test(text)) return text;
  throw new RangeError(`duration ${value}: want milliseconds, or a string such as "90s", "1h30m" or "7d"`);
}

/** The body of a request from the node. */
export interface Envelope {
  key: string;
  call_id: string;
  version: number;
  schema: number;
  state: unknown;
  request: unknown;
}

/** The connection of one call. `write` takes an NDJSON line, and never rejects. */
export interface Connection {
  readonly signal: AbortSignal;
  write(line: string): Promise<void>;
}

/** Collects the effects of a call. Each is encoded when it is added, so later changes to its value do not apply. */
class Call implements Context<unknown> {
  readonly key: string;
  readonly callId: string;
  readonly version: number;
  #entity: Entity;
  #connection: Connection;
  #timers?: Map<string, string | null>; // null cancels the timer
  #messages?: string[];
  #events?: string[];
  #deleted = false;
  finished = false;

  constructor(entity: Entity, envelope: Envelope, connection: Connection, public state: unknown) {
    this.key = envelope.key;
    this.callId = envelope.call_id;
    this.version = envelope.version;
    this.#entity = entity;
    this.#connection = connection;
  }

  get signal() {
    return this.#connection.signal;
  }

  setTimer(name: string, method: string, options: Schedule & { request?: unknown }) {
    const { after, every, at, cron, zone, request } = options as Record<string, any>;
    if (!Object.hasOwn(this.#entity.methods, method)) throw new TypeError(`timer ${name}: ${this.#entity.kind} has no method ${method}`);
    if ([after, every, at, cron].filter((v) => v !== undefined).length !== 1) {
      throw new TypeError(`timer ${name}: want exactly one of after, every, at and cron`);
    }
    const when = { after: duration(after), every: duration(every), at: at instanceof Date ? at.toISOString() : at, cron, zone };
    (this.#timers ??= new Map()).set(name, stringify({ name, method, request, ...when }, "timer"));
  }

  cancelTimer(name: string) {
    (this.#timers ??= new Map()).set(name, null);
  }

  send(method: string, key: string, request?: unknown, options?: { after?: Duration }) {
    (this.#messages ??= []).push(stringify({ method, key, request, after: duration(options?.after) }, "message"));
  }

  publish(event: unknown) {
    (this.#events ??= []).push(stringify(event, "event"));
  }

  delete() {
    this.#deleted = true;
  }

  chunk(value: unknown) {
    if (this.finished) throw new Error("the handler has already returned");
    this.signal.throwIfAborted();
    return this.#connection.write(`{"chunk":${stringify(value, "chunk")}}\n`);
  }

  /** Returns the response to the node. It omits an unchanged state, so that reads do not write. */
  response(reply: unknown, stateBefore: string): string {
    let text = `{"reply":${stringify(reply, "reply")}`;
    if (this.#messages) text += `,"send":[${this.#messages.join()}]`;
    if (this.#events) text += `,"publish":[${this.#events.join()}]`;
    if (this.#deleted) return `${text},"delete":true}`;
    const state = stringify(this.state, "state");
    if (state !== stateBefore) text += `,"state":${state},"schema":${this.#entity.schema}`;
    if (this.#timers) {
      const canceled = [...this.#timers].filter(([, timer]) => !timer).map(([name]) => name);
      text += `,"timers":[${[...this.#timers.values()].filter(Boolean).join()}],"cancel_timers":${stringify(canceled, "cancel_timers")}`;
    }
    return `${text}}`;
  }
}

/** Returns the state that a handler sees: the initial one, or the stored one in the current schema. */
export function loadState(entity: Entity, { state, schema }: Pick<Envelope, "state" | "schema">): unknown {
  if (schema === 0) return parse(stringify(entity.state));
  if (schema > entity.schema) {
    throw new EntityError(503, `the state has schema ${schema}, and this version of ${entity.kind} knows only up to ${entity.schema}`);
  }
  if (schema === entity.schema) return state;
  const migrated = entity.migrate!(state, schema);
  if (migrated === undefined) throw new TypeError(`${entity.kind}: migrate returned no state`);
  return migrated;
}

/** Runs a handler, and returns the JSON text of its response. It throws the handler's errors. */
export async function invoke(entity: Entity, method: string, envelope: Envelope, connection: Connection): Promise<string> {
  if (!Object.hasOwn(entity.methods, method)) throw new EntityError(501, `${entity.kind} has no method ${method}`);
  const call = new Call(entity, envelope, connection, loadState(entity, envelope));
  const before = stringify(call.state, "state");
  try {
    let reply = await entity.methods[method](call, envelope.request);
    if (typeof reply?.next === "function" && typeof reply.return === "function") reply = await drain(reply, call);
    return call.response(reply, before);
  } finally {
    call.finished = true;
  }
}

/** Sends a generator's values as chunks, and returns its result. */
async function drain(generator: AsyncGenerator<unknown, unknown>, call: Call): Promise<unknown> {
  try {
    for (;;) {
      const { done, value } = await generator.next();
      if (done) return value;
      await call.chunk(value);
    }
  } finally {
    await generator.return(undefined); // runs its finally blocks after a cancellation
  }
}
