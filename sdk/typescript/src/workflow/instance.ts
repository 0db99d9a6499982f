// The app's side of "Workflows" in docs/reference/app-connection.md. Outcomes and commands are
// passed as JSON text.
import { createHash } from "node:crypto";
import { format } from "node:util";
import { type Duration, milliseconds } from "../common/duration.js";
import { Canceled, EffectError, EntityError, isError } from "../common/errors.js";
import { stringify } from "../common/json.js";
import { type Scope, shared } from "../common/shared.js";
import { setImmediate } from "../common/timers.js";
import { rejectOptions } from "../entity/entity.js";
import { validate } from "../entity/schema.js";
import { StepAttempt } from "./attempt.js";
import type { Attempt, OperationOptions, StepOptions, Workflow, WorkflowRun } from "./workflow.js";

/** The end of an operation, or without `op`, the run's start. */
export interface Event {
  op?: string;
  value?: unknown;
  error?: { status: number; detail: string; data?: unknown; canceled?: boolean };
  time: number;
  replay?: boolean;
}

type StepFunction = (attempt: Attempt) => unknown;

/** An operation that has not ended. Only a step has `fn`. */
interface Pending {
  resolve(value: unknown): void;
  reject?(error: Error): void;
  fn?: StepFunction;
}

/** A promise that notices its use: `await` calls the `then` of a subclass. */
class Operation extends Promise<any> {
  static override readonly [Symbol.species] = Promise;
  onAwait?: () => void;

  // biome-ignore lint/suspicious/noThenProperty: it is a promise
  override then(resolved?: any, rejected?: any): Promise<any> {
    this.onAwait?.();
    return super.then(resolved, rejected);
  }
}

/**
 * One invocation of a workflow's function. To drop it, forget it: nothing else refers to the
 * promises that it awaits.
 *
 * Invariant: operations begin and settle only during `advance`, and not after the function's end.
 */
export class Instance implements WorkflowRun, Scope {
  readonly returned = true;
  #workflow: Workflow;
  #seed: string;
  #patches: Map<string, boolean>;
  #event?: Event; // the latest
  #draws = 0; // of random values since then
  #counts = new Map<string, number>(); // by type and name
  #pending = new Map<string | undefined, Pending>();
  #unawaited = new Set<string>(); // steps
  #progress?: { commands: string[]; patches: string[] }; // set during advance
  #wake?: () => void;
  #end?: string;

  constructor(
    workflow: Workflow,
    readonly id: string,
    { seed, patches = [] }: { seed: string; patches?: string[] },
  ) {
    this.#workflow = workflow;
    this.#seed = seed;
    this.#patches = new Map(patches.map((name) => [name, true]));
    this.#pending.set(undefined, {
      resolve: (input) => shared.current!.run(this, () => this.#main(input)),
    });
  }

  step(
    name: string,
    fn: StepFunction,
    { timeout, attempts, backoff, ...options }: StepOptions = {},
  ) {
    if (typeof fn !== "function") this.#invalid(`run.step: want a name and a function`);
    const members = () => ({
      timeout_ms: milliseconds(timeout),
      attempts,
      backoff_ms: milliseconds(backoff),
    });
    return this.#begin("step", name, options, members, fn);
  }

  call(
    name: string,
    callee: string | Workflow,
    key: string,
    ...[request, options]: [unknown?, OperationOptions?]
  ) {
    const method = typeof callee === "string" ? callee : callee.kind;
    const isMethod = typeof callee === "string" && callee.includes(".");
    const target = isMethod ? { method, key } : { workflow: method, key };
    return this.#begin("call", name, options, () => ({ target, request }));
  }

  sleep(name: string, duration: Duration, options?: OperationOptions) {
    if (duration === undefined) this.#invalid(`run.sleep: want a name and a duration`);
    return this.#begin("sleep", name, options, () => ({ timeout_ms: milliseconds(duration) }));
  }

  signal(name: string, { timeout, ...options }: OperationOptions & { timeout?: Duration } = {}) {
    return this.#begin("signal", name, options, () => ({ timeout_ms: milliseconds(timeout) }));
  }

  now() {
    this.#enter("now");
    return this.#event!.time;
  }

  random() {
    return Number(this.#draw("random").readBigUInt64BE() >> 11n) / 2 ** 53;
  }

  uuid() {
    const bytes = this.#draw("uuid");
    bytes[6] = (bytes[6]! & 0x0f) | 0x40;
    bytes[8] = (bytes[8]! & 0x3f) | 0x80;
    return bytes.toString("hex", 0, 16).replace(/(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-");
  }

  patched(name: string) {
    if (this.#enter("patched") && !this.#patches.has(name)) {
      this.#patches.set(name, !this.#event!.replay);
      if (!this.#event!.replay) this.#progress!.patches.push(name);
    }
    return this.#patches.get(name) ?? false;
  }

  continueAsNew(value?: unknown) {
    this.#enter("continueAsNew");
    return Promise.resolve(new Continuation(value) as never);
  }

  /** Whether the node has no more use for it. */
  get over(): boolean {
    return this.#end !== undefined && !this.#event?.replay;
  }

  /** Returns the reply to Advance. */
  async advance(events: Event[]): Promise<string> {
    this.#progress = { commands: [], patches: [] };
    const { commands, patches } = this.#progress;
    let consumed = 0;
    for (const event of events) {
      const { op, value, error } = event;
      const pending = this.#pending.get(op);
      if (!pending) break;
      this.#pending.delete(op);
      this.#event = event;
      this.#draws = 0;
      consumed++;
      if (this.#end) continue;
      if (error) {
        pending.reject!(errorOf(error));
      } else {
        pending.resolve(value);
      }
      await new Promise((resolve) => setImmediate(resolve)); // after all microtasks
      if (!this.#end && this.#pending.size === 0) {
        await new Promise((resolve) => {
          this.#wake = () => setImmediate(resolve);
        });
      }
      this.#wake = undefined;
    }
    this.#progress = undefined;
    let reply = `{"consumed":${consumed}`;
    if (commands.length > 0) reply += `,"commands":[${commands.join()}]`;
    if (patches.length > 0) reply += `,"patches":${JSON.stringify(patches)}`;
    return this.#end ? `${reply},"end":${this.#end}}` : `${reply}}`;
  }

  /** Returns the reply to Step, or undefined unless that step is pending. */
  async attempt(op: string, attempt: StepAttempt): Promise<string | undefined> {
    const fn = this.#pending.get(op)?.fn;
    if (!fn) return undefined;
    let outcome: string;
    try {
      outcome = encode({ value: await shared.current!.run(attempt, () => fn(attempt)) });
    } catch (error) {
      outcome = this.#failure(op, error, attempt.ended);
    }
    attempt.ended = true;
    return attempt.invalid ? encode({ invalid: attempt.invalid }) : outcome;
  }

  /** A branch of the function may fail while that awaits another. */
  absorb(error: unknown, isRejection: boolean) {
    if (isRejection) this.#failure("a promise that nothing awaits", error);
    return isRejection;
  }

  async #main(input: unknown) {
    const { run, input: schema } = this.#workflow.workflow;
    try {
      const value = await run(this, schema ? await validate(schema, input) : input);
      const [forgotten] = this.#unawaited;
      if (forgotten) {
        this.#invalid(`the function has returned, but never awaited ${forgotten}; await each step`);
      }
      this.#finish(
        encode(value instanceof Continuation ? { value: value.input, continue: true } : { value }),
      );
    } catch (error) {
      this.#finish(this.#failure("the function", error));
    }
  }

  #begin(
    type: string,
    name: string,
    { shield, ...unknown }: OperationOptions = {},
    members: () => object,
    fn?: StepFunction,
  ): Promise<any> {
    if (!this.#enter(type)) return new Promise(() => {});
    const prefix = `${type}:${name}`;
    const count = (this.#counts.get(prefix) ?? 0) + 1;
    const op = `${prefix}:${count}`;
    this.#counts.set(prefix, count);
    try {
      rejectOptions(`run.${type}`, unknown);
      this.#progress!.commands.push(
        stringify({ op, ...members(), shield: shield || undefined }, type),
      );
    } catch (error) {
      this.#invalid(`${op}: ${(error as Error).message}`);
    }
    const operation = new Operation((resolve, reject) =>
      this.#pending.set(op, { resolve, reject, fn }),
    );
    operation.catch(() => {});
    if (fn) {
      this.#unawaited.add(op);
      operation.onAwait = () => this.#unawaited.delete(op);
    }
    this.#wake?.();
    return operation;
  }

  /** Checks the caller of a method, and reports whether the function goes on. */
  #enter(method: string): boolean {
    const scope = shared.current!.getStore();
    if (scope instanceof StepAttempt) {
      scope.invalid = `run.${method} was used inside a step; use it before or after the step`;
      throw new EffectError(scope.invalid);
    }
    if (!this.#progress) {
      this.#invalid(
        `run.${method} was used after awaiting something that is no operation of the run; ` +
          "move timers and I/O into a step",
      );
    }
    return !this.#end;
  }

  #draw(method: string): Buffer {
    this.#enter(method);
    return createHash("sha256")
      .update(`${this.#seed}:${this.#event!.op ?? ""}:${++this.#draws}`)
      .digest();
  }

  /**
   * Pauses the run. It throws nothing, because the function would compensate for a mistake that a
   * deploy can fix.
   */
  #invalid(text: string) {
    this.#finish(encode({ invalid: text }));
  }

  #finish(outcome: string) {
    this.#end ??= outcome;
    this.#wake?.();
  }

  /**
   * Returns an exception's outcome. It logs an unexpected one, because the journal has no stacks.
   */
  #failure(source: string, error: any, quiet = false): string {
    if (isError(error, "Canceled")) {
      return encode({ error: { status: 499, detail: textOf(error.message), canceled: true } });
    }
    if (isError(error, "EntityError")) {
      return encode({
        error: { status: error.status, detail: textOf(error.message), data: error.data },
      });
    }
    if (!quiet) {
      console.error(`${this.#workflow.kind} ${JSON.stringify(this.id)}: ${source} failed:`, error);
    }
    const hasMessage = error?.message !== undefined;
    const detail = textOf(hasMessage ? `${error.name ?? "Error"}: ${error.message}` : error);
    return encode({ error: { status: 500, detail } });
  }
}

class Continuation {
  constructor(readonly input: unknown) {}
}

function errorOf({ status, detail, data, canceled }: NonNullable<Event["error"]>): Error {
  return canceled ? new Canceled(detail) : new EntityError(status, detail, data);
}

function encode(outcome: object): string {
  try {
    return stringify(outcome, "result");
  } catch (error) {
    return JSON.stringify({ invalid: `the result cannot be encoded: ${(error as Error).message}` });
  }
}

/** Returns valid Unicode of a bounded length for anything that can be thrown. */
function textOf(value: unknown): string {
  return format("%s", value)
    .slice(0, 4096)
    .replace(/\p{Surrogate}/gu, "\ufffd");
}
