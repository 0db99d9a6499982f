import { type App, indexState, type Route } from "../app/app.js";
import { EffectError, EntityError, isError } from "../common/errors.js";
import { stringify } from "../common/json.js";
import { encodeAudience } from "./audience.js";
import { isWrite, ListHandle, MapHandle } from "./collections.js";
import type { Audience, Caller, Context, Duration } from "./context.js";
import { duration, type Entity, rejectOptions } from "./entity.js";
import { encodeIndexes } from "./indexes.js";
import { guardShape, keysIn, ParticipantCalls } from "./participants.js";
import { validate } from "./schema.js";
import { containersOf, isFrozenError, loadState, readOnly } from "./state.js";

/** A call, as the node sends it. */
export interface Envelope {
  method: string;
  key: string;
  call_id: string;
  caller?: Partial<Caller>;
  metadata?: Record<string, string>;
  cache?: number;
  request?: unknown;
  schema: number;
  state: unknown;
}

/** The node of one call, or the harness. Values are passed as JSON text. */
export interface Host {
  /** Reports whether the call's state had exactly this text. */
  isStored(state: string): boolean;
  /** Decodes the call's state again. */
  stored(): unknown;
  /** Resolves once there is room for the value. It throws if too many are waiting, and never rejects. */
  push(type: "chunk" | "emit" | "rows", value: string, audience?: string): Promise<void>;
  ask(type: "committed" | "presence" | "query" | "call" | "rows", value: string): Promise<any>;
  late(error: Error): void;
}

/** The JSON text of a successful run's `done`, and the cache that it leaves. */
export interface Result {
  text: string;
  cache?: unknown;
}

/**
 * One run of a handler, and its context. Each effect is encoded when it is added, so later changes to its value do not apply.
 *
 * Invariant: once the run has returned or is canceled, every effect throws, and the decoded state is frozen.
 */
export class Run implements Context<unknown> {
  readonly key: string;
  readonly callId: string;
  #app: App;
  #route: Route;
  #call: Envelope;
  #host: Host;
  #state: unknown;
  #decoded: object[]; // excludes the objects that the handler adds, because it may share them with other code
  #view: unknown; // of the state, once it cannot change
  #baseline?: string; // the unchanged state, if that is not the stored one: the initial, migrated or deleted state
  #cache: unknown;
  #usedCache = false;
  #timers?: Map<string, string | null>; // null cancels the timer
  #messages?: string[];
  #events?: string[];
  #audiences?: string[]; // by the index of the event, with holes for everyone
  #wroteRows = false;
  #deleted = false;
  #returned = false;
  #canceled = false;
  #failure?: Error; // of a task that the handler does not await
  #abort?: AbortController; // created on first use, because it is expensive
  #committed?: Promise<number>;

  constructor(app: App, route: Route, call: Envelope, host: Host, cache?: unknown) {
    this.key = call.key;
    this.callId = call.call_id;
    this.#app = app;
    this.#route = route;
    this.#call = call;
    this.#host = host;
    this.#cache = cache;
    this.#state = loadState(route.entity, call);
    this.#decoded = containersOf(this.#state);
    if (call.schema !== route.entity.schema) this.#baseline = stringify(this.#state, "state");
  }

  get state() {
    if (!this.#returned && !this.#canceled) return this.#state;
    return (this.#view ??= readOnly(this.#state, () => this.#refuse("a change of ctx.state")));
  }

  set state(state: unknown) {
    this.#checkStored("a change of ctx.state");
    this.#state = state;
  }

  get cache() {
    this.#checkRunning("ctx.cache"); // the next run may own the value by now
    this.#usedCache = true;
    return this.#cache;
  }

  set cache(value: unknown) {
    this.#checkEffect("ctx.cache");
    this.#usedCache = true;
    this.#cache = value;
  }

  get caller(): Caller {
    return { name: "", role: "", verified: false, claims: {}, ...this.#call.caller };
  }

  get metadata() {
    return this.#call.metadata ?? {};
  }

  get signal() {
    this.#abort ??= new AbortController();
    if (this.#canceled) this.#abort.abort();
    return this.#abort.signal;
  }

  get version(): never {
    throw new TypeError("ctx.version has been removed; use await ctx.committed()");
  }

  committed() {
    this.#checkRunning("ctx.committed");
    return (this.#committed ??= this.#host.ask("committed", "true"));
  }

  presence() {
    this.#checkRunning("ctx.presence");
    const reply = this.#host.ask("presence", "true");
    reply.catch(() => {}); // as in query
    return reply;
  }

  query(method: string, key: string, ...[request]: unknown[]) {
    this.#checkRunning("ctx.query");
    if (typeof key !== "string" || !key)
      throw new TypeError("ctx.query: key: want a string that is not empty");
    const reply = this.#host.ask("query", stringify({ method, key, request }, "query"));
    reply.catch(() => {}); // it may fail while the handler awaits another, which must not exit the process
    return reply;
  }

  map(name: string) {
    return new MapHandle(name, this.#requestRows.bind(this));
  }

  list(name: string) {
    return new ListHandle(name, this.#requestRows.bind(this));
  }

  setTimer(name: string, method: string, options: Record<string, any>) {
    this.#checkStored("ctx.setTimer");
    const { after, every, at, cron, zone, request, ...unknown } = options;
    rejectOptions(`timer ${name}`, unknown);
    if ([after, every, at, cron].filter((v) => v !== undefined).length !== 1) {
      throw new TypeError(`timer ${name}: want exactly one of after, every, at and cron`);
    }
    const { kind, handlers } = this.#route.entity;
    if (!handlers.has(method))
      throw new EffectError(`timer ${name}: ${kind} has no method ${method}`);
    const when = {
      after: duration(after),
      every: duration(every),
      at: at instanceof Date ? at.toISOString() : at,
      cron,
      zone,
    };
    const timer = stringify({ name, method, request, ...when }, "timer");
    this.#app.checkDelivery(`timer ${name}`, `${kind}.${method}`, timer);
    (this.#timers ??= new Map()).set(name, timer);
  }

  cancelTimer(name: string) {
    this.#checkEffect("ctx.cancelTimer");
    (this.#timers ??= new Map()).set(name, null);
  }

  send(
    method: string,
    key: string,
    ...[request, options]: [unknown?, { after?: Duration; replyTo?: string }?]
  ) {
    this.#checkEffect("ctx.send");
    const { after, replyTo, ...unknown } = options ?? {};
    rejectOptions("ctx.send", unknown);
    const message = stringify(
      { method, key, request, after: duration(after), reply_to: replyTo },
      "message",
    );
    this.#app.checkDelivery(`send[${this.#messages?.length ?? 0}]`, method, message);
    if (replyTo !== undefined) this.#checkReplyTo(replyTo, { method, key, request });
    (this.#messages ??= []).push(message);
  }

  publish(event: unknown, audience?: Audience) {
    this.#checkEffect("ctx.publish");
    const text = stringify(event, "event");
    const encoded = encodeAudience("ctx.publish", audience);
    const index = (this.#events ??= []).push(text) - 1;
    if (encoded) (this.#audiences ??= [])[index] = encoded;
  }

  emit(event: unknown, audience?: Audience) {
    this.#checkEffect("ctx.emit");
    return this.#host.push("emit", stringify(event, "event"), encodeAudience("ctx.emit", audience));
  }

  chunk(value: unknown) {
    this.#checkEffect("ctx.chunk");
    return this.#host.push("chunk", stringify(value, "chunk"));
  }

  delete() {
    this.#checkEffect("ctx.delete");
    this.#baseline = stringify(this.#state, "state");
    this.#deleted = true;
  }

  /** Validates the request and runs the handler, whose errors it throws. It awaits only promises, since most handlers need none. */
  async execute(): Promise<Result> {
    const { entity, handler } = this.#route;
    try {
      if (handler === indexState)
        return { text: `{${encodeIndexes(entity.indexes, this.#state)}}` };
      const calls = handler.participants && new ParticipantCalls();
      const handles = calls && this.#handles(calls); // before a schema can change the request
      let request = handler.request
        ? validate(handler.request, this.#call.request)
        : this.#call.request;
      if (request instanceof Promise) request = await request;
      this.#checkRunning("the handler");
      let reply = handler.run(this, request, handles);
      if (typeof reply?.then === "function") reply = await reply;
      if (typeof reply?.next === "function" && typeof reply.return === "function")
        reply = await this.#drain(reply);
      if (calls) await calls.settle();
      if (this.#failure) throw this.#failure;
      return this.#result(reply);
    } finally {
      this.#returned = true;
      this.#freeze();
    }
  }

  /** Signals the handler, unless it has returned. */
  cancel() {
    if (this.#returned) return;
    this.#canceled = true;
    this.#freeze();
    this.#abort?.abort();
  }

  /** Whether the handler has returned. A task that outlives it is no part of its call. */
  get returned(): boolean {
    return this.#returned;
  }

  /** Handles an uncaught error of a task that the handler has started, and reports whether the process can go on. */
  absorb(error: Error, isRejection: boolean): boolean {
    const ended = this.#returned || this.#canceled;
    if (!isRejection && !isError(error, "EffectError") && !(ended && isFrozenError(error)))
      return false;
    if (!ended) this.#failure ??= error;
    else if (!this.#canceled) this.#host.late(error);
    return true;
  }

  /** Returns the handler's third argument. The node has checked the kinds and the keys. */
  #handles(calls: ParticipantCalls): object {
    const fields = this.#route.handler.participants!.map((participant) => {
      const { field, kind } = participant;
      const entity = this.#app.entity(kind);
      if (!entity)
        throw new EntityError(
          501,
          `${this.#route.name} has participants of the kind ${kind}, which this app does not serve`,
        );
      if (!keysIn(this.#call.request, participant)) return [field, undefined];
      const keys = (this.#call.request as Record<string, string | string[]>)[field]!;
      const handles = Array.isArray(keys)
        ? keys.map((key) => this.#handle(calls, entity, key))
        : this.#handle(calls, entity, keys);
      return [field, guardShape(handles, entity, `${this.#route.name}: the field "${field}"`)];
    });
    return Object.fromEntries(fields);
  }

  #handle(calls: ParticipantCalls, { kind, handlers }: Entity, key: string): object {
    const handle: Record<string, unknown> = {};
    for (const [name, { query }] of handlers) {
      handle[name] = (request: unknown) => {
        const method = `${kind}.${name}`;
        if (query) this.#checkRunning(`a call to ${method}`);
        else this.#checkEffect(`a call to ${method}`);
        return calls.add(this.#host.ask("call", stringify({ method, key, request }, "call")));
      };
    }
    return Object.assign(handle, { key });
  }

  /** Throws if the method would reject the report of the message's failure, for which it could then never compensate. */
  #checkReplyTo(method: string, message: object) {
    const where = "ctx.send: replyTo";
    const { kind, handlers, storage } = this.#route.entity;
    const handler = handlers.get(method);
    if (!handler)
      throw new EffectError(
        `${where}: ${kind} has no method ${method}${/[.]/.test(method) ? "; name one of its own, without a prefix" : ""}`,
      );
    if (storage === "memory")
      throw new EffectError(`${where}: ${kind} is in memory; make it durable`);
    const failed: Record<string, unknown> = {
      id: "id",
      ...message,
      error: { status: 500, code: "Internal", detail: "failed" },
    };
    this.#app.checkDelivery(where, `${kind}.${method}`, stringify({ request: failed }));
    for (const participant of handler.participants ?? []) {
      const { field, kind: other } = participant;
      if (
        keysIn(failed, participant)?.some(
          (key) => typeof key !== "string" || !key || (other === kind && key === this.key),
        )
      ) {
        throw new EffectError(
          `${where}: ${method} has participants in the field "${field}", where the outcome would name no other entity; "key" names the receiver`,
        );
      }
    }
  }

  #requestRows(where: string, op: string, request: string): Promise<any> {
    this.#checkRunning(where);
    if (!isWrite(op)) return this.#host.ask("rows", request);
    this.#checkStored(where);
    this.#wroteRows = true;
    return op === "push" ? this.#host.ask("rows", request) : this.#host.push("rows", request); // only push has a reply to wait for
  }

  /** Sends a generator's values as chunks, and returns its result. */
  async #drain(generator: AsyncGenerator<unknown, unknown>): Promise<unknown> {
    try {
      for (;;) {
        const { done, value } = await generator.next();
        if (done) return value;
        await this.chunk(value);
      }
    } finally {
      await generator.return(undefined); // runs its finally blocks after a cancellation
    }
  }

  /** Omits an unchanged state, so that reads do not write. */
  #result(reply: unknown): Result {
    const members = reply === undefined ? [] : [`"reply":${stringify(reply, "reply")}`];
    const state = stringify(this.#state, "state");
    const changed = this.#differs(state);
    if (changed || this.#needsState()) {
      const { schema, indexes } = this.#route.entity;
      this.#checkStored("a change of ctx.state");
      members.push(`"state":${state},"schema":${schema}`);
      if (indexes.length > 0) members.push(encodeIndexes(indexes, this.#state));
    }
    if (this.#messages) members.push(`"send":[${this.#messages.join()}]`);
    if (this.#events) members.push(`"publish":[${this.#events.join()}]`);
    if (this.#audiences)
      members.push(
        `"audiences":[${this.#events!.map((_, i) => this.#audiences![i] ?? "null").join()}]`,
      );
    if (this.#deleted) {
      members.push(`"delete":true`);
    } else if (this.#timers) {
      const canceled = [...this.#timers].filter(([, timer]) => !timer).map(([name]) => name);
      members.push(`"timers":[${[...this.#timers.values()].filter(Boolean).join()}]`);
      if (canceled.length > 0)
        members.push(`"cancel_timers":${stringify(canceled, "cancel_timers")}`);
    }
    const outdated = this.#deleted || ((changed || this.#wroteRows) && !this.#usedCache);
    return { text: `{${members.join()}}`, cache: outdated ? undefined : this.#cache };
  }

  /** Reports whether to store an unchanged initial or migrated state: rows need the current schema, and a new entity its index values. */
  #needsState(): boolean {
    if (this.#baseline === undefined || this.#deleted) return false;
    if (this.#wroteRows) return true;
    if (this.#call.schema !== 0 || this.#route.entity.indexes.length === 0) return false;
    return this.#events !== undefined || [...(this.#timers?.values() ?? [])].some(Boolean);
  }

  #differs(state: string): boolean {
    if (this.#baseline !== undefined) return state !== this.#baseline;
    if (this.#host.isStored(state)) return false;
    // Another encoder may have spelled the same state differently. That costs a method one write, but must not fail a query.
    return !this.#route.handler.query || state !== stringify(this.#host.stored());
  }

  #freeze() {
    for (const container of this.#decoded) Object.freeze(container);
    this.#decoded = [];
  }

  /** Checks an effect that a deletion would discard too. */
  #checkStored(effect: string) {
    this.#checkEffect(effect);
    if (this.#deleted)
      throw new EffectError(
        `${effect} would be discarded: ${this.#route.name} has called ctx.delete`,
      );
  }

  #checkEffect(effect: string) {
    this.#checkRunning(effect);
    if (this.#route.handler.query)
      throw new EffectError(
        `${effect} would be discarded: ${this.#route.name} is a query; make it a method`,
      );
  }

  #checkRunning(effect: string) {
    if (this.#returned || this.#canceled) this.#refuse(effect);
  }

  #refuse(effect: string): never {
    if (this.#canceled)
      throw new EffectError(`${effect} is too late: the call to ${this.#route.name} is canceled`);
    const error = new EffectError(
      `${effect} is too late: the handler of ${this.#route.name} has returned; await all of its work first`,
    );
    this.#host.late(error);
    throw error;
  }
}
