import { App } from "./app.js";
import { ListHandle, MapHandle, type RowChannel } from "./collections.js";
import type { Caller, RowList, RowMap } from "./context.js";
import type { Entity } from "./entity.js";
import { CallError, isError } from "./errors.js";
import { parametersOf, type Filter, type Page } from "./find.js";
import { indexValue } from "./indexes.js";
import { parse, randomToken, stringify } from "./json.js";
import { Run, type Host } from "./run.js";
import { loadState } from "./state.js";
import { compare, Table } from "./table.js";
import type { ReplyOf, RequestOf } from "./types.js";

/** A pending timer, as the node receives it. */
export interface Timer {
  name: string;
  method: string;
  request?: unknown;
  after?: string;
  every?: string;
  at?: string;
  cron?: string;
  zone?: string;
}

/** The entity that a Harness starts with, and the surroundings of its calls. */
export interface HarnessOptions {
  key?: string;
  state?: unknown;
  /** The schema of `state`. Give an older one to test a migration. */
  schema?: number;
  caller?: Caller;
  metadata?: Record<string, string>;
  /** Answers `ctx.query` for other entities, by a name such as "stock.Level". */
  queries?: Record<string, (key: string, request: any) => unknown>;
}

/**
 * One entity without a node, for unit tests. Values make the same JSON round trip as in
 * production. A call that throws changes nothing except `chunks`, `emitted` and `cache`. Await each method before the next.
 */
export class Harness<S, M, Q = {}, I = any> {
  /** The pending timers by name. */
  readonly timers = new Map<string, Timer>();
  /** The messages of all calls. They are not delivered. */
  readonly sent: { method: string; key: string; request?: unknown; after?: string }[] = [];
  /** The events of all calls. */
  readonly events: unknown[] = [];
  /** The transient events of all calls. */
  readonly emitted: unknown[] = [];
  /** The next method's `ctx.cache`. Set it to undefined to test an eviction. */
  cache: unknown;
  /** The chunks of the last method. */
  chunks: unknown[] = [];
  #entity: Entity;
  #app: App;
  #options: HarnessOptions;
  #key: string;
  #stored?: { text: string; schema: number };
  #rows = new Table();
  #version = 0;

  /** Starts with a new entity, or with `state`. */
  constructor(entity: Entity<string, S, M, Q, I>, options: HarnessOptions = {}) {
    this.#app = new App(entity);
    this.#options = options;
    this.#entity = entity;
    this.#key = options.key ?? "test";
    if (options.state !== undefined) this.#stored = { text: stringify(options.state, "state"), schema: options.schema ?? entity.schema };
    if (this.#stored) this.#version = 1;
  }

  /** Whether a state is stored. */
  get exists(): boolean {
    return this.#stored !== undefined;
  }

  /** A copy of the state that the next call sees. */
  get state(): S {
    return loadState(this.#entity, this.#load()) as S;
  }

  /** Returns a map, whose rows you can check or prepare between calls. */
  map<V = any>(name: string): RowMap<V> {
    return new MapHandle(name, this.#channel);
  }

  /** Returns a list, whose rows you can check or prepare between calls. */
  list<V = any>(name: string): RowList<V> {
    return new ListHandle(name, this.#channel);
  }

  /** Answers like `client.find` if this were the kind's only entity. */
  async find<Name extends keyof I & string>(name: Name, filter: Filter<I[Name]> = {}): Promise<Page<I[Name]>> {
    const { equals, prefix = "", from, to, type, key_prefix = "" } = parametersOf(filter);
    const index = this.#entity.indexes.find((index) => index.name === name);
    if (!index) throw new CallError(`${this.#entity.kind} has no index "${name}"`, "answered", { status: 400, code: "InvalidArgument" });
    const value = this.exists && this.#key.startsWith(key_prefix) ? indexValue(index, this.state) : null;
    const matches =
      value !== null &&
      typeof value === (type ?? typeof value) &&
      value === (equals ?? value) &&
      `${value}`.startsWith(prefix) &&
      (from === undefined || compare(value, from) >= 0) &&
      (to === undefined || compare(value, to) < 0);
    return { entities: matches ? [{ key: this.#key, value: value as I[Name] }] : [], next: "", incomplete: false };
  }

  /** Runs a method or a query and returns its reply, or throws its error. */
  async call<Name extends keyof (M & Q) & string>(method: Name, request?: RequestOf<(M & Q)[Name]>): Promise<ReplyOf<(M & Q)[Name]>> {
    const route = this.#app.route(`${this.#entity.kind}.${method}`);
    const { caller, metadata } = this.#options;
    const call = { method: route.name, key: this.#key, call_id: randomToken(), caller, metadata, request: copy(request, "request"), ...this.#load() };
    const rows = new Table(this.#rows);
    if (route.handler.query) return parse((await new Run(this.#app, route, call, this.#host(rows)).execute()).text).reply;
    const run = new Run(this.#app, route, call, this.#host(rows), this.cache);
    this.chunks = [];
    this.cache = undefined;
    const { text, cache } = await run.execute().finally(() => {
      if (rows.failure) throw rows.failure;
    });
    const done = parse(text);
    this.cache = cache;
    this.#rows = done.delete ? new Table() : rows;
    if (done.delete) {
      this.#stored = undefined;
      this.#version = 0;
      this.timers.clear();
    } else if ("state" in done || rows.changed) {
      if ("state" in done) this.#stored = { text: stringify(done.state), schema: done.schema };
      this.#version++;
    }
    for (const name of done.cancel_timers ?? []) this.timers.delete(name);
    for (const timer of done.timers ?? []) this.timers.set(timer.name, timer);
    this.sent.push(...(done.send ?? []));
    this.events.push(...(done.publish ?? []));
    return done.reply;
  }

  /** Fires a pending timer now. It stays pending if it is periodic, or if its handler throws. */
  async fire(name: string): Promise<unknown> {
    const timer = this.timers.get(name);
    if (!timer) throw new Error(`no timer ${name} is pending`);
    const reply = await this.call(timer.method as keyof M & string, timer.request as never);
    if (!timer.every && !timer.cron && this.timers.get(name) === timer) this.timers.delete(name);
    return reply;
  }

  /** Commits each of the test's own operations by itself. */
  #channel: RowChannel = (_where, _op, request) => {
    const rows = new Table(this.#rows);
    const reply = rows.serve(request);
    if (rows.changed && !rows.failure) {
      this.#rows = rows;
      this.#stored ??= { text: stringify(this.#entity.state), schema: this.#entity.schema };
      this.#version++;
    }
    return reply;
  };

  #host(rows: Table): Host {
    const stored = this.#stored?.text ?? "null";
    const version = this.#entity.storage === "memory" ? 0 : this.#version;
    return {
      isStored: (state) => state === stored,
      stored: () => parse(stored),
      push: async (type, value) => {
        if (type === "rows") await rows.serve(value).catch(() => {}); // it becomes rows.failure
        else (type === "chunk" ? this.chunks : this.emitted).push(parse(value));
      },
      ask: async (type, value) => (type === "rows" ? rows.serve(value) : type === "query" ? this.#query(parse(value)) : version),
      late() {}, // the error itself fails the test
    };
  }

  async #query({ method, key, request }: { method: string; key: string; request: never }): Promise<unknown> {
    const answer = this.#options.queries?.[method];
    try {
      if (key === this.#key && this.#app.serves(method)) return await this.call(method.slice(this.#entity.kind.length + 1) as never, request);
      if (answer) return copy(await answer(key, request), "reply");
    } catch (error) {
      throw isError(error, "EntityError") ? new CallError(error.message, "answered", error) : error;
    }
    throw new Error(`the harness cannot answer ${method}: add it to the option queries`);
  }

  #load() {
    return { state: parse(this.#stored?.text ?? "null"), schema: this.#stored?.schema ?? 0 };
  }
}

function copy(value: unknown, root: string): unknown {
  return value === undefined ? undefined : parse(stringify(value, root));
}
