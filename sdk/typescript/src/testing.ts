import { App, type Route } from "./app/app.js";
import { type Filter, type Page, parametersOf } from "./client/find.js";
import { type Duration, milliseconds } from "./common/duration.js";
import { CallError, EntityError, isError } from "./common/errors.js";
import { parse, randomToken, stringify } from "./common/json.js";
import { ListHandle, MapHandle, type RowChannel } from "./entity/collections.js";
import type { Audience, Caller, PresenceEntry, RowList, RowMap } from "./entity/context.js";
import type { Entity } from "./entity/entity.js";
import type { Host } from "./entity/host.js";
import { indexValue } from "./entity/indexes.js";
import { Run } from "./entity/run.js";
import { loadState } from "./entity/state.js";
import type { Empty, ReplyOf, RequestOf } from "./entity/types.js";
import { Draft, failureOf, participantsOf, type Snapshot } from "./harness/node.js";
import { compare, Table } from "./harness/rows.js";
import { TestRuns } from "./harness/workflows.js";
import { isWorkflow, type Workflow, type WorkflowHandle } from "./workflow/workflow.js";

const maxDeliveries = 10_000;
const appCaller = { name: "app@test", role: "call", verified: true };
const nodeCaller = { name: "test", role: "admin", verified: true };

/** A message, as the node receives it. */
export interface Message {
  method: string;
  key: string;
  request?: unknown;
  after?: string;
  reply_to?: string;
}

/** What the harnesses of one test share. */
interface Cluster {
  readonly app: App;
  readonly runs: TestRuns;
  readonly entities: Map<string, Harness<any, any, any>>; // by kind and key
  readonly undelivered: {
    message: Message;
    sender: Harness<any, any, any>;
    caller: Partial<Caller>;
  }[];
  turn: Promise<unknown>; // of the last method
}

/** What a run sends at once. `audiences` is parallel to `emit`. */
type Output = Record<"chunk" | "emit" | "audiences", unknown[]>;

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
  caller?: Partial<Caller>;
  metadata?: Record<string, string>;
  /** The app's other kinds and workflows, for participants, messages and queries. */
  entities?: Entity[];
  /**
   * Whether to replay a workflow after each operation, to expose code that is not deterministic.
   * The default is true.
   */
  replay?: boolean;
  /** Answers `ctx.query` in place of other entities, by a name such as "stock.Level". */
  queries?: Record<string, (key: string, request: any) => unknown>;
}

/**
 * One entity without a node, for unit tests. Values make the same JSON round trip as in production.
 * A call that throws changes nothing except `chunks`, `emitted` and `cache`. Methods run one at a
 * time.
 */
export class Harness<S, M, Q = Empty, I = any> {
  /** The pending timers by name. */
  readonly timers = new Map<string, Timer>();
  /** The messages of all calls. Only `deliver` delivers them. */
  readonly sent: Message[] = [];
  /** The events of all calls. */
  readonly events: unknown[] = [];
  /** The audience of each of `events`, or null for everyone. */
  readonly audiences: (Audience | null)[] = [];
  /** The transient events of all calls. */
  readonly emitted: unknown[] = [];
  /** The audience of each of `emitted`, or null for everyone. */
  readonly emittedAudiences: (Audience | null)[] = [];
  /** The caller of the next `call`. */
  caller?: Partial<Caller>;
  /** What `ctx.presence()` returns. After you change it, call "PresenceChanged" yourself. */
  presence: PresenceEntry[] = [];
  /** The next method's `ctx.cache`. Set it to undefined to test an eviction. */
  cache: unknown;
  /** The chunks of the last method. */
  chunks: unknown[] = [];
  #entity: Entity;
  #cluster: Cluster;
  #options: HarnessOptions;
  #key: string;
  #committed: Snapshot = { rows: new Table(), version: 0 };

  /** Starts with a new entity, or with `state`. */
  constructor(entity: Entity<string, S, M, Q, I>, options: HarnessOptions = {}) {
    this.#options = options;
    this.caller = options.caller;
    this.#entity = entity;
    this.#key = options.key ?? "test";
    const app = new App([...new Set([entity, ...(options.entities ?? [])])]);
    const runs = new TestRuns({
      app,
      replay: options.replay ?? true,
      call: this.#callForRun.bind(this),
      deliver: () => this.#deliver(false),
    });
    this.#cluster = {
      app,
      runs,
      entities: new Map().set(`${entity.kind} ${this.#key}`, this),
      undelivered: [],
      turn: Promise.resolve(),
    };
    this.#prepare(options);
  }

  /** Returns the harness of another entity in this test, and gives it `state` if you pass one. */
  entity<S, M, Q, I>(
    entity: Entity<string, S, M, Q, I>,
    key: string,
    options: Pick<HarnessOptions, "state" | "schema"> = {},
  ): Harness<S, M, Q, I> {
    const { app, entities } = this.#cluster;
    if (app.entity(entity.kind) !== entity) {
      throw new TypeError(
        `the harness does not serve ${entity.kind}: add it to the option entities`,
      );
    }
    const id = `${entity.kind} ${key}`;
    const other: Harness<any, any, any> =
      entities.get(id) ??
      new Harness(entity, { ...this.#options, key, state: undefined, entities: [] });
    entities.set(id, other);
    other.#cluster = this.#cluster;
    other.#prepare(options);
    return other;
  }

  /**
   * Returns a handle like that of `client.workflow`. `start`, `signal` and `cancel` resolve once
   * all runs wait, and throw if one pauses. `result` skips time until the run has ended. Steps take
   * no time on that clock.
   */
  workflow<Input = any, Result = any>(
    workflow: Workflow<string, Input, Result> | string,
    id: string,
  ): Omit<WorkflowHandle<Input, Result>, "events"> & { emitted: unknown[] } {
    const { runs } = this.#cluster;
    const run = runs.get(typeof workflow === "string" ? workflow : workflow.kind, id);
    const call = async (method: string, request?: unknown) =>
      runs.serve(run, method, copy(request, "request"));
    return {
      start: (...args) => call("Start", args[0]),
      signal: (name, value) => call("Signal", { name, value }),
      cancel: ({ force } = {}) => call("Cancel", { force }),
      status: () => call("Status"),
      result: () => runs.skip(Infinity, run).then(() => call("Result")),
      emitted: run.emitted,
    };
  }

  /**
   * Skips time for workflows, and delivers the messages that have no delay. Entities' timers need
   * `fire`.
   */
  advance(duration: Duration): Promise<void> {
    return this.#cluster.runs.skip(this.#cluster.runs.now + milliseconds(duration)!);
  }

  /** Whether a state is stored. */
  get exists(): boolean {
    return this.#committed.state !== undefined;
  }

  /** A copy of the state that the next call sees. */
  get state(): S {
    return loadState(this.#entity, load(this.#committed)) as S;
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
  async find<Name extends keyof I & string>(
    name: Name,
    filter: Filter<I[Name]> = {},
  ): Promise<Page<I[Name]>> {
    const { equals, prefix = "", from, to, type, key_prefix = "" } = parametersOf(filter);
    const index = this.#entity.indexes.find((index) => index.name === name);
    if (!index) {
      throw new CallError(`${this.#entity.kind} has no index "${name}"`, "answered", {
        status: 400,
        code: "InvalidArgument",
      });
    }
    const value =
      this.exists && this.#key.startsWith(key_prefix) ? indexValue(index, this.state) : null;
    const matches =
      value !== null &&
      typeof value === (type ?? typeof value) &&
      value === (equals ?? value) &&
      `${value}`.startsWith(prefix) &&
      (from === undefined || compare(value, from) >= 0) &&
      (to === undefined || compare(value, to) < 0);
    return {
      entities: matches ? [{ key: this.#key, value: value as I[Name] }] : [],
      next: "",
      incomplete: false,
    };
  }

  /** Runs a method or a query and returns its reply, or throws its error. */
  async call<Name extends keyof (M & Q) & string>(
    method: Name,
    request?: RequestOf<(M & Q)[Name]>,
  ): Promise<ReplyOf<(M & Q)[Name]>> {
    return this.#call(
      this.#cluster.app.route(`${this.#entity.kind}.${method}`),
      request,
      this.caller,
    );
  }

  /**
   * Delivers the messages among this test's entities, and their replies, until none is left;
   * delayed ones come last. The first failure of a message is final. Without `replyTo`, it is
   * thrown.
   */
  deliver(): Promise<void> {
    return this.#deliver(true);
  }

  async #deliver(delayed: boolean) {
    const { app, undelivered } = this.#cluster;
    for (let count = 0; undelivered.length > 0; count++) {
      if (count === maxDeliveries) {
        throw new Error(`the entities still send messages after ${maxDeliveries} deliveries`);
      }
      const next = undelivered.findIndex(({ message }) => !message.after);
      if (next < 0 && !delayed) return;
      const { message, sender, caller } = undelivered.splice(Math.max(next, 0), 1)[0]!;
      const { method, key, request, reply_to } = message;
      const route = app.route(method);
      const outcome: Record<string, unknown> = { id: randomToken(), method, key, request };
      try {
        outcome.reply = await this.entity(route.entity, key).#call(route, request, caller);
      } catch (error) {
        if (!reply_to) throw error;
        outcome.error = failureOf(method, error);
      }
      if (reply_to) {
        undelivered.push({
          message: {
            method: `${sender.#entity.kind}.${reply_to}`,
            key: sender.#key,
            request: outcome,
          },
          sender,
          caller: nodeCaller,
        });
      }
    }
  }

  /** Fires a pending timer now. It stays pending if it is periodic, or if its handler throws. */
  async fire(name: string): Promise<unknown> {
    const timer = this.timers.get(name);
    if (!timer) throw new Error(`no timer ${name} is pending`);
    const reply = await this.#call(
      this.#cluster.app.route(`${this.#entity.kind}.${timer.method}`),
      timer.request,
      nodeCaller,
    );
    if (!timer.every && !timer.cron && this.timers.get(name) === timer) this.timers.delete(name);
    return reply;
  }

  /** Commits each of the test's own operations by itself. */
  #channel: RowChannel = (_where, _op, request) => {
    const {
      state = { text: stringify(this.#entity.state), schema: this.#entity.schema },
      version,
    } = this.#committed;
    const rows = new Table(this.#committed.rows);
    const reply = rows.serve(request);
    if (rows.changed && !rows.failure) this.#committed = { state, rows, version: version + 1 };
    return reply;
  };

  #prepare({ state, schema = this.#entity.schema }: HarnessOptions) {
    if (state === undefined) return;
    this.#committed = {
      rows: this.#committed.rows,
      state: { text: stringify(state, "state"), schema },
      version: this.#committed.version + 1,
    };
    this.cache = undefined;
  }

  async #callForRun(method: string, key: string, request: unknown) {
    const { app } = this.#cluster;
    if (!app.serves(method)) {
      throw new TypeError(
        `the harness does not serve ${method}: add its kind to the option entities`,
      );
    }
    const route = app.route(method);
    return this.entity(route.entity, key)
      .#call(route, request, appCaller)
      .then(
        (value) => ({ value }),
        (error) => ({ error: failureOf(method, error) }),
      );
  }

  #call(route: Route, request: unknown, caller?: Partial<Caller>): Promise<any> {
    const [{ runs }, { kind }] = [this.#cluster, route.entity];
    if (isWorkflow(route.entity)) {
      return runs.serve(
        runs.get(kind, this.#key),
        route.name.slice(kind.length + 1),
        copy(request, "request"),
      );
    }
    const transact = this.#transact.bind(this, route, copy(request, "request"), caller);
    if (route.handler.query) return transact();
    this.#cluster.turn = this.#cluster.turn.then(transact, transact);
    return this.#cluster.turn;
  }

  async #transact(route: Route, request: unknown, caller?: Partial<Caller>): Promise<unknown> {
    const participants = participantsOf(this.#cluster.app, route, this.#key, request).map(
      ([entity, key]) => this.entity(entity, key),
    );
    const draft = new Draft(
      new Map([this, ...participants].map((harness) => [harness, harness.#committed])),
      caller,
    );
    if (!route.handler.query) this.chunks = [];
    const reply = await this.#run(draft, route, request, {
      chunk: this.chunks,
      emit: this.emitted,
      audiences: this.emittedAudiences,
    });
    draft.commit();
    return reply;
  }

  /** Runs a handler, and adds its effects to the draft unless it fails. */
  async #run(draft: Draft, route: Route, request: unknown, output: Output): Promise<unknown> {
    const { caller } = draft;
    const { metadata } = this.#options;
    const { query } = route.handler;
    const before = draft.snapshot(this);
    const call = {
      method: route.name,
      key: this.#key,
      call_id: randomToken(),
      caller,
      metadata,
      request,
      ...load(before),
    };
    const rows = new Table(before.rows);
    const run = new Run(
      this.#cluster.app,
      route,
      call,
      this.#host(draft, rows, output),
      query ? undefined : this.cache,
    );
    if (!query) this.cache = undefined;
    const { text, cache } = await run.execute().finally(() => {
      if (rows.failure) throw rows.failure;
    });
    const done = parse(text);
    if (query) return done.reply;
    const after = draft.stage(this, `${this.#entity.kind} "${this.#key}"`, done, rows);
    draft.onCommit(() => {
      this.#committed = after;
      this.cache = cache;
      this.#record(done);
    });
    return done.reply;
  }

  #record(done: any) {
    if (done.delete) this.timers.clear();
    for (const name of done.cancel_timers ?? []) this.timers.delete(name);
    for (const timer of done.timers ?? []) this.timers.set(timer.name, timer);
    for (const message of done.send ?? []) {
      this.sent.push(message);
      if (this.#cluster.app.serves(message.method)) {
        this.#cluster.undelivered.push({ message, sender: this, caller: appCaller });
      }
    }
    this.events.push(...(done.publish ?? []));
    this.audiences.push(...(done.audiences ?? done.publish?.map(() => null) ?? []));
  }

  #host(draft: Draft, rows: Table, output: Output): Host {
    const stored = draft.snapshot(this).state?.text ?? "null";
    const version = this.#entity.storage === "memory" ? 0 : this.#committed.version;
    return {
      isStored: (state) => state === stored,
      stored: () => parse(stored),
      push: async (type, value, audience = "null") => {
        if (type === "rows") {
          await rows.serve(value).catch(() => {}); // it becomes rows.failure
        } else {
          output[type].push(parse(value));
        }
        if (type === "emit") output.audiences.push(parse(audience));
      },
      ask: async (type, value) => {
        if (type === "presence") return copy(this.presence, "presence");
        if (type === "call") return draft.inTurn(() => this.#callParticipant(draft, parse(value)));
        return type === "rows"
          ? rows.serve(value)
          : type === "query"
            ? this.#query(parse(value))
            : version;
      },
      late() {}, // the error itself fails the test
    };
  }

  async #callParticipant(draft: Draft, { method, key, request }: Message): Promise<unknown> {
    const route = this.#cluster.app.route(method);
    if (route.handler.participants) {
      throw new EntityError(
        412,
        `${method} has participants of its own, and transactions do not nest`,
      );
    }
    const participant = this.entity(route.entity, key);
    const output = { chunk: [], emit: [], audiences: [] };
    try {
      const reply = await participant.#run(draft, route, request, output);
      draft.onCommit(() => {
        participant.emitted.push(...output.emit);
        participant.emittedAudiences.push(...output.audiences);
      });
      return reply;
    } catch (error) {
      const { status, detail, data } = failureOf(method, error);
      throw new EntityError(status, detail, copy(data, "data"));
    }
  }

  async #query({ method, key, request }: Message): Promise<unknown> {
    const { app } = this.#cluster;
    const route = app.serves(method) ? app.route(method) : undefined;
    const target = route && this.entity(route.entity, key);
    const answer = this.#options.queries?.[method];
    try {
      if (answer && target !== this) return copy(await answer(key, request), "reply");
      if (route && !route.handler.query) throw new EntityError(501, `${method} is not a query`);
      if (target) return await target.#call(route, request, appCaller);
    } catch (error) {
      throw isError(error, "EntityError") ? new CallError(error.message, "answered", error) : error;
    }
    throw new Error(
      `the harness cannot answer ${method}: add it to the option queries, or its kind to entities`,
    );
  }
}

function load({ state }: Snapshot) {
  return { state: parse(state?.text ?? "null"), schema: state?.schema ?? 0 };
}

function copy(value: unknown, root: string): unknown {
  return value === undefined ? undefined : parse(stringify(value, root));
}
