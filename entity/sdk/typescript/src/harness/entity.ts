import type { Client } from "../client/client.js";
import { EntityError } from "../common/errors.js";
import { randomToken } from "../common/json.js";
import { rejectOptions } from "../common/options.js";
import { loadState } from "../entity/state.js";
import type { Audience, Context } from "../types/context.js";
import type { Entity } from "../types/entity.js";
import { isWorkflow } from "../workflow/workflow.js";
import { runMethod, type TestApp } from "./app.js";
import type { TestNode } from "./node.js";

/** A timer that has yet to fire, or that is a dead letter. */
export interface Timer {
  name: string;
  /** Without the kind, as in `ctx.setTimer`. */
  method: string;
  /** On the clock of `Harness.now`. */
  due: Date;
  /** Of its latest attempt. */
  error?: string;
  dead?: true;
}

/** An event with its audience. An emitted one is `transient`. */
export interface RecordedEvent<T = any> extends Audience {
  data: T;
  transient?: true;
}

/**
 * One entity of a test. Before a method reads, the node delivers the messages that are due, and
 * waits up to a second for running handlers.
 */
export class TestEntity<S, K extends string = string> {
  constructor(
    private readonly harness: { client: Client; node: TestNode; app: TestApp },
    private readonly entity: Entity,
    readonly key: string,
  ) {}

  /** Whether it is stored. It is not before its first change, or after its deletion or expiry. */
  async exists(): Promise<boolean> {
    return (await this.#command("inspect")) !== null;
  }

  /** Returns the state that the next call sees: the initial, the stored or the migrated one. */
  async state(): Promise<S> {
    this.#refuseWorkflow("state");
    const stored = await this.#command("inspect");
    return loadState(this.entity, stored ?? { state: null, schema: 0 }) as S;
  }

  /** Replaces the state, and keeps the rows and timers. */
  setState(state: S): Promise<void>;
  /** Stores a state of an older `schema`, to test its migration. */
  setState(state: unknown, options: { schema: number }): Promise<void>;
  async setState(state: unknown, { schema = this.entity.schema, ...unknown } = {}) {
    this.#refuseWorkflow("setState");
    rejectOptions("setState", unknown);
    if (state === undefined) throw new TypeError("setState: want a state");
    if (!Number.isInteger(schema) || schema < 1 || schema >= 2 ** 32) {
      throw new RangeError(`setState: schema ${schema}: want an integer from 1`);
    }
    await this.#command("set_state", { state, schema });
  }

  /**
   * Runs `fn` as a method of the entity, and returns its result. Use it to read and write rows, set
   * timers, and publish events. If `fn` throws, nothing changes. With `faults` it runs twice.
   */
  async run<T>(fn: (ctx: Context<S, K>) => T): Promise<Awaited<T>> {
    this.#refuseWorkflow("run");
    await this.exists(); // delivers the due messages
    const { client, app } = this.harness;
    const token = randomToken();
    let outcome: { value?: any; error?: unknown } = {};
    app.functions.set(token, async (ctx) => {
      try {
        outcome = { value: await fn(ctx) };
      } catch (error) {
        outcome = { error };
        throw new EntityError(400, "the test's function has failed");
      }
    });
    try {
      await client.call(`${this.entity.kind}.${runMethod}`, this.key, token);
      return outcome.value;
    } catch (error) {
      throw "error" in outcome ? outcome.error : error;
    } finally {
      app.functions.delete(token);
    }
  }

  /** Returns up to 1,000 timers, the earliest first. */
  async timers(): Promise<Timer[]> {
    this.#refuseWorkflow("timers");
    const timers: Timer[] = (await this.#command("inspect"))?.timers ?? [];
    return timers.map((timer) => ({ ...timer, due: new Date(timer.due) }));
  }

  /** Returns all that it has published or emitted in this test, in order. */
  events<T = any>(): Promise<RecordedEvent<T>[]> {
    return this.#command("events");
  }

  #command(op: string, members?: object): Promise<any> {
    return this.harness.node.command(op, { kind: this.entity.kind, key: this.key, ...members });
  }

  #refuseWorkflow(method: string) {
    if (!isWorkflow(this.entity)) return;
    throw new TypeError(
      `${method}: ${this.entity.kind} is a workflow, so only exists and events apply; ` +
        "use the handle from workflow(…) for the rest",
    );
  }
}
