import { EffectError, isError } from "../common/errors.js";
import { stringify } from "../common/json.js";
import { rejectOptions } from "../common/options.js";
import type { RunningHandler } from "../common/shared.js";
import type { Audience, Authority, Caller, Context } from "../types/context.js";
import { encodeAudience } from "./audience.js";
import { callerOf, Guard } from "./authorize.js";
import { isWrite, ListHandle, MapHandle } from "./collections.js";
import { Copies } from "./copies.js";
import { Effects } from "./effects.js";
import type { Envelope, Host, Result } from "./host.js";
import { encodeIndexes, encodeIndexState } from "./indexes.js";
import { encodeMessage, encodeTimer, type MessageOptions } from "./messages.js";
import { microtasksDone, Operations, type OperationType, pendingError } from "./operations.js";
import { handlesOf, rethrow } from "./participants.js";
import { indexState, type Route, type Routes } from "./route.js";
import { validate } from "./schema.js";
import { encodeState, isFrozenError, readOnly, WorkingState } from "./state.js";

/**
 * One run of a handler, and its context. It decides which operations are allowed, and when.
 *
 * Invariant: once the run has returned or is canceled, every effect throws, and the decoded state
 * is frozen.
 */
export class Run implements Context<unknown>, RunningHandler {
  readonly key: string;
  readonly callId: string;
  #app: Routes;
  #route: Route;
  #call: Envelope;
  #host: Host;
  #state: WorkingState;
  #copies?: Copies;
  #view: unknown; // of the state, once it cannot change
  #effects = new Effects();
  #cache: unknown;
  #usedCache = false;
  #operations?: Operations; // created on first use
  #settling = false; // the handler has returned, but the run has no result yet
  #authorizing = false; // Authorize runs, so the handler has not started
  #returned = false;
  #canceled = false;
  #failure?: Error; // of a task that the handler does not await
  #abort?: AbortController; // created on first use, because it is expensive
  #committed?: Promise<number>;

  constructor(app: Routes, route: Route, call: Envelope, host: Host, cache?: unknown) {
    this.key = call.key;
    this.callId = call.call_id;
    this.#app = app;
    this.#route = route;
    this.#call = call;
    this.#host = host;
    this.#cache = cache;
    this.#state = new WorkingState(route.entity, call);
  }

  // It is a getter, so that a handler can destructure it.
  get now() {
    return () => this.#call.now ?? Date.now();
  }

  get state() {
    this.#failIfSettling("ctx.state");
    if (!this.#ended) return this.#state.value;
    this.#view ??= readOnly(this.#state.value, () => this.#refuse("a change of ctx.state"));
    return this.#view;
  }

  set state(state: unknown) {
    this.#checkStored("a change of ctx.state");
    this.#state.value = state;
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
    if (!this.#authorizing) this.#call.watched = false; // the result is not shareable
    return callerOf(this.#call.caller);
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
    return this.track("ctx.committed", "read", this.#awaitCommit());
  }

  async admitRequest(): Promise<string | undefined> {
    await this.#awaitCommit(); // the request must not reveal uncommitted state
    return this.#host.transaction;
  }

  /** Makes an operation a part of the handler's work, and returns the handler's promise for it. */
  track<T>(name: string, type: OperationType, answer: Promise<T>): Promise<T> {
    this.#failIfSettling(name);
    this.#operations ??= new Operations();
    return this.#operations.add(name, type, answer);
  }

  presence() {
    this.#checkRunning("ctx.presence");
    return this.track("ctx.presence", "read", this.#host.ask("presence", "true"));
  }

  query(method: string, key: string, ...[request, options]: [unknown?, Authority?]) {
    const { asCaller, ...unknown } = options ?? {};
    rejectOptions("ctx.query", unknown);
    if (typeof key !== "string" || !key) {
      throw new TypeError("ctx.query: key: want a string that is not empty");
    }
    return this.read("ctx.query", { method, key, request, as_caller: asCaller });
  }

  read(
    name: string,
    query: { method: string; key: string; request: unknown; as_caller?: boolean },
  ) {
    this.#checkRunning(name);
    if (query.as_caller && this.#authorizing) {
      throw new EffectError("Authorize cannot use asCaller; pass the caller's name in the request");
    }
    const independent = this.#authorizing || undefined; // it has no handles for participants
    const text = stringify({ ...query, independent }, "query");
    return this.track(name, "read", this.#host.ask("query", text));
  }

  map(name: string) {
    return new MapHandle(name, this.#requestRows.bind(this), this.#copiesInMethod());
  }

  list(name: string) {
    return new ListHandle(name, this.#requestRows.bind(this), this.#copiesInMethod());
  }

  /** Elsewhere nobody expects a change of a row to be stored. */
  #copiesInMethod(): Copies | undefined {
    if (this.#route.handler.query || this.#authorizing) return undefined;
    this.#copies ??= new Copies();
    return this.#copies;
  }

  setTimer(name: string, method: string, options: Record<string, any>) {
    this.#checkStored("ctx.setTimer");
    this.#effects.setTimer(name, encodeTimer(this.#app, this.#route.entity, name, method, options));
  }

  cancelTimer(name: string) {
    this.#checkEffect("ctx.cancelTimer");
    this.#effects.setTimer(name, null);
  }

  send(method: string, key: string, ...[request, options]: [unknown?, MessageOptions?]) {
    this.#checkEffect("ctx.send");
    const sender = { entity: this.#route.entity, key: this.key };
    const message = { method, key, request };
    const index = this.#effects.messageCount;
    this.#effects.send(encodeMessage(this.#app, sender, index, message, options ?? {}));
  }

  publish(event: unknown, audience?: Audience) {
    this.#checkEffect("ctx.publish");
    this.#effects.publish(stringify(event, "event"), encodeAudience("ctx.publish", audience));
  }

  emit(event: unknown, audience?: Audience) {
    this.#checkEffect("ctx.emit");
    const text = stringify(event, "event");
    const sent = this.#host.push("emit", text, encodeAudience("ctx.emit", audience));
    return this.track("ctx.emit", "write", sent);
  }

  chunk(value: unknown) {
    return this.track("ctx.chunk", "write", this.#sendChunk(value));
  }

  delete() {
    this.#checkEffect("ctx.delete");
    this.#state.markUnchanged();
    this.#effects.deleted = true;
  }

  /** Validates the request and runs the handler, whose errors it throws. */
  async execute(): Promise<Result> {
    const { entity, handler } = this.#route;
    try {
      if (handler === indexState) {
        return { text: encodeIndexState(entity, this.#call.schema, this.#state.value) };
      }
      if (this.#call.authorize?.callers) return await this.#verdicts();
      const handles = handler.participants && this.#handles(); // a schema may change the request
      if (handles) this.#operations = new Operations(true);
      let { request } = this.#call;
      if (handler.request) request = validate(handler.request, request);
      if (request instanceof Promise) request = await request;
      if (this.#call.authorize && entity.handlers.has("Authorize")) {
        const admitted = await this.#guard(request).admitsCaller(this.#state.value);
        if (!admitted) return { text: `{"denied":true}` };
        this.#authorizing = false;
      }
      this.#checkRunning("the handler");
      let reply = handler.run(this, request, handles);
      if (typeof reply?.then === "function") reply = await reply;
      const isGenerator = typeof reply?.next === "function" && typeof reply.return === "function";
      if (isGenerator) reply = await this.#drain(reply);
      const members = reply === undefined ? [] : [`"reply":${stringify(reply, "reply")}`];
      this.#settling = true;
      const { wroteRows } = this.#effects;
      await (this.#operations?.settle(this.#route.name, wroteRows) ?? microtasksDone());
      this.#settling = false;
      if (this.#failure) throw this.#failure;
      if (!this.#effects.deleted) this.#copies?.check();
      return this.#result(members);
    } finally {
      this.#returned = true;
      this.#state.freeze();
    }
  }

  /** Signals the handler, unless it has returned. */
  cancel() {
    if (this.#returned) return;
    this.#canceled = true;
    this.#state.freeze();
    this.#abort?.abort();
  }

  /** Whether the handler has returned. A task that outlives it is no part of its call. */
  get returned(): boolean {
    return this.#returned;
  }

  /**
   * Handles an uncaught error of a task that the handler has started, and reports whether the
   * process can go on.
   */
  absorb(error: Error, isRejection: boolean): boolean {
    const isRefusedEffect = isError(error, "EffectError") || (this.#ended && isFrozenError(error));
    if (!isRejection && !isRefusedEffect) return false;
    if (!this.#ended) {
      this.#failure ??= error;
    } else if (!this.#canceled) {
      this.#host.late(error);
    }
    return true;
  }

  get #ended(): boolean {
    return this.#returned || this.#canceled;
  }

  #guard(request: unknown): Guard {
    const { method, exists, via } = this.#call.authorize!;
    const hook = this.#route.entity.handlers.get("Authorize")!;
    this.#authorizing = true;
    return new Guard(hook, this, { method, request, exists, via });
  }

  /** Answers a call of Authorize about several callers. */
  async #verdicts(): Promise<Result> {
    const { method, callers } = this.#call.authorize!;
    const schema = this.#route.entity.handlers.get(method)?.request;
    const request = schema ? await validate(schema, this.#call.request) : this.#call.request;
    this.#state.freeze();
    const reply = await this.#guard(request).verdicts(callers!, this.#state.value);
    return { text: JSON.stringify({ reply }) };
  }

  #awaitCommit(): Promise<number> {
    this.#checkRunning("ctx.committed");
    this.#committed ??= this.#host.ask("committed", "true");
    return this.#committed;
  }

  #sendChunk(value: unknown): Promise<void> {
    this.#checkEffect("ctx.chunk");
    return this.#host.push("chunk", stringify(value, "chunk"));
  }

  #handles(): object {
    return handlesOf(this.#app, this.#route, this.#call.request, (call, isQuery) => {
      const name = `a call to ${call.method}`;
      if (isQuery) {
        this.#checkRunning(name);
      } else {
        this.#checkEffect(name);
      }
      return this.track(
        name,
        "call",
        this.#host.ask("call", stringify(call, "call")).catch(rethrow),
      );
    });
  }

  #requestRows(where: string, op: string, request?: string): Promise<any> {
    this.#checkRunning(where);
    if (request === undefined) return this.track(where, "read", Promise.resolve([]));
    if (!isWrite(op)) return this.track(where, "read", this.#host.ask("rows", request));
    this.#checkStored(where);
    this.#effects.wroteRows = true;
    const hasReply = op === "push";
    const answer = hasReply ? this.#host.ask("rows", request) : this.#host.push("rows", request);
    return this.track(where, "write", answer);
  }

  /** Sends a generator's values as chunks, and returns its result. */
  async #drain(generator: AsyncGenerator<unknown, unknown>): Promise<unknown> {
    try {
      for (;;) {
        const { done, value } = await generator.next();
        if (done) return value;
        await this.#sendChunk(value);
      }
    } finally {
      await generator.return(undefined); // runs its finally blocks after a cancellation
    }
  }

  /** Omits an unchanged state, so that reads do not write. */
  #result(members: string[]): Result {
    const state = encodeState(this.#route.entity, this.#state.value);
    const changed = this.#state.differs(state, this.#host, this.#route.handler.query);
    if (changed || this.#needsState()) {
      const { schema, indexes } = this.#route.entity;
      this.#checkStored("a change of ctx.state");
      members.push(`"state":${state},"schema":${schema}`);
      if (indexes.length > 0) members.push(encodeIndexes(indexes, this.#state.value));
    }
    this.#effects.appendTo(members);
    if (this.#call.watched) members.push(`"shareable":true`);
    const { deleted, wroteRows } = this.#effects;
    const cacheIsOutdated = deleted || ((changed || wroteRows) && !this.#usedCache);
    return { text: `{${members.join()}}`, cache: cacheIsOutdated ? undefined : this.#cache };
  }

  /**
   * Reports whether to store an unchanged initial or migrated state: rows need the current schema,
   * and a new entity its index values.
   */
  #needsState(): boolean {
    const { schema, indexes } = this.#route.entity;
    const isStored = this.#call.schema === schema;
    if (isStored || this.#effects.deleted) return false;
    if (this.#effects.wroteRows) return true;
    const isNew = this.#call.schema === 0;
    return isNew && indexes.length > 0 && this.#effects.createsEntity;
  }

  /** Checks an effect that a deletion would discard too. */
  #checkStored(effect: string) {
    this.#checkEffect(effect);
    if (this.#effects.deleted) {
      throw new EffectError(
        `${effect} would be discarded: ${this.#route.name} has called ctx.delete`,
      );
    }
  }

  #failIfSettling(use: string) {
    if (this.#settling) this.#failure ??= pendingError(this.#route.name, `a task that uses ${use}`);
  }

  #checkEffect(effect: string) {
    this.#failIfSettling(effect);
    this.#checkRunning(effect);
    if (this.#authorizing)
      throw new EffectError(`Authorize is a query, so it cannot use ${effect}`);
    if (this.#route.handler.query) {
      throw new EffectError(
        `${effect} would be discarded: ${this.#route.name} is a query; make it a method`,
      );
    }
  }

  #checkRunning(effect: string) {
    if (this.#ended) this.#refuse(effect);
  }

  #refuse(effect: string): never {
    if (this.#canceled) {
      throw new EffectError(`${effect} is too late: the call to ${this.#route.name} is canceled`);
    }
    const error = new EffectError(
      `${effect} is too late: the handler of ${this.#route.name} has returned; ` +
        "await all of its work first",
    );
    this.#host.late(error);
    throw error;
  }
}
