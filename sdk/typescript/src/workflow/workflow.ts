import type { CallOptions, SubscribeOptions } from "../client/options.js";
import type { Notice } from "../client/subscription.js";
import type { Duration } from "../common/duration.js";
import { type Entity, entity, rejectOptions } from "../entity/entity.js";
import type { InputOf, OutputOf, Schema } from "../entity/schema.js";
import type { Arguments, Empty, ReplyOf, Target, TargetName } from "../entity/types.js";

export interface WorkflowOptions {
  /** Deletes a run this long after its end. The default is 7 days. */
  expire?: Duration;
  /** Limits the running steps per node. The default is 1,000. */
  concurrency?: number;
  /** Starts a run at each tick, in the time `zone`. */
  cron?: string;
  zone?: string;
  /**
   * A Standard Schema. The function receives its output, and an invalid input fails the run with
   * status 400.
   */
  input?: Schema;
}

export interface OperationOptions {
  /** Keeps a cancellation from interrupting the operation. */
  shield?: boolean;
}

/**
 * The defaults are 12 `attempts` with a `timeout` of 5 minutes each, and a `backoff` that starts at
 * 100 ms and doubles.
 */
export interface StepOptions extends OperationOptions {
  timeout?: Duration;
  attempts?: number;
  backoff?: Duration;
}

/** One attempt of a step. */
export interface Attempt {
  /** The same in all attempts of this step, and in no other. Use it as an idempotency key. */
  readonly id: string;
  /** Counts from 1. */
  readonly attempt: number;
  /** Has the `traceparent` of this attempt if the run is traced. A Client passes it on. */
  readonly metadata: Readonly<Record<string, string>>;
  /** Aborts at the timeout, or once the result is no longer needed. */
  readonly signal: AbortSignal;
  /**
   * Sends a transient event to all of the run's subscribers. It does nothing after the attempt's
   * end.
   */
  readonly emit: (event: unknown) => Promise<void>;
}

/** The operations of a run. A failed one throws an EntityError, and an interrupted one Canceled. */
export interface WorkflowRun<Input = any> {
  readonly id: string;
  /**
   * Runs `fn` at least once, and records its result. An EntityError with a 4xx status other than
   * 408 and 429 is not retried.
   */
  step<T>(name: string, fn: (attempt: Attempt) => T, options?: StepOptions): Promise<Awaited<T>>;
  /** Starts a child workflow, and returns its result. */
  call<I, O>(
    name: string,
    child: Workflow<string, I, O>,
    id: string,
    ...args: Arguments<(input: I) => O, OperationOptions>
  ): Promise<O>;
  /** Calls a method, such as "stock.Reserve", exactly once. */
  call<N extends string>(
    name: string,
    method: TargetName<N, "methods">,
    key: string,
    ...args: Arguments<Target<N>, OperationOptions>
  ): Promise<ReplyOf<Target<N>>>;
  sleep(name: string, duration: Duration, options?: OperationOptions): Promise<void>;
  /** Returns the next signal's value, true if it has none, or undefined after the timeout. */
  signal<T = any>(name: string, options?: OperationOptions & { timeout?: undefined }): Promise<T>;
  signal<T = any>(
    name: string,
    options: OperationOptions & { timeout?: Duration },
  ): Promise<T | undefined>;
  /** Replaces `Date.now`: returns when the latest operation ended, in Unix milliseconds. */
  now(): number;
  /** Replaces `Math.random`. */
  random(): number;
  /** Replaces `crypto.randomUUID`. */
  uuid(): string;
  /** Is false for runs that passed this point under older code. */
  patched(name: string): boolean;
  /** Starts over with an empty journal. Return its result. */
  continueAsNew(
    ...input: undefined extends Input ? [input?: Input] : [input: Input]
  ): Promise<never>;
}

/** Describes a run. Times are Unix milliseconds. */
export interface RunStatus {
  status: "running" | "waiting" | "paused" | "completed" | "failed" | "canceled";
  /** What it waits for, or why it has paused or failed. */
  detail?: string;
  started: number;
  updated: number;
  entries: number;
  cancel_requested?: boolean;
  node?: string;
  steps?: { op: string; attempt: number; began?: number }[];
}

/** Controls one run. */
export interface WorkflowHandle<Input = any, Result = any> {
  /** Changes nothing if the run exists. */
  start(...args: Arguments<(input: Input) => void, CallOptions>): Promise<RunStatus>;
  signal(name: string, value?: unknown, options?: CallOptions): Promise<RunStatus>;
  /** With `force`, the function cannot compensate. */
  cancel(options?: CallOptions & { force?: boolean }): Promise<RunStatus>;
  status(options?: CallOptions): Promise<RunStatus>;
  /**
   * Waits for the run's end, by default without a limit. It throws Canceled, or a CallError if the
   * run has failed or stays paused.
   */
  result(options?: Pick<CallOptions, "timeout" | "signal">): Promise<Result>;
  /** Yields what the steps emit, like `client.subscribe`. */
  events<T = any>(options?: SubscribeOptions): AsyncGenerator<Notice<T>, void>;
}

type Methods<Input> = {
  Start: (input: Input) => RunStatus;
  Signal: (request: { name: string; value?: unknown }) => RunStatus;
  Cancel: (request?: { force?: boolean }) => RunStatus;
  Retry: (request?: Empty) => RunStatus;
};

/**
 * A kind whose entities are runs. The node implements its handlers; they are declared so that
 * messages to them are checked.
 */
export interface Workflow<K extends string = string, Input = any, Result = any>
  extends Entity<
    K,
    null,
    Methods<Input>,
    { Status: (request?: Empty) => RunStatus; Result: (request?: Empty) => Result },
    { status: RunStatus["status"] }
  > {
  readonly workflow: WorkflowOptions & { run: (run: WorkflowRun, input: any) => unknown };
}

/**
 * Defines a function that survives crashes and deploys. Pass the result to `serve`. Do all I/O in
 * steps, and await nothing else.
 */
export function workflow<K extends string, S extends Schema, Result>(
  name: K,
  fn: (run: WorkflowRun<InputOf<S>>, input: OutputOf<S>) => Result,
  options: WorkflowOptions & { input: S },
): Workflow<K, InputOf<S>, Awaited<Result>>;
export function workflow<K extends string, Input = any, Result = unknown>(
  name: K,
  fn: (run: WorkflowRun<NoInfer<Input>>, input: Input) => Result,
  options?: WorkflowOptions & { input?: undefined },
): Workflow<K, Input, Awaited<Result>>;
export function workflow(
  name: string,
  run: Workflow["workflow"]["run"],
  { expire, concurrency, cron, zone, input, ...unknown }: WorkflowOptions = {},
): Workflow {
  rejectOptions(name, unknown);
  if (typeof run !== "function") {
    throw new TypeError(`${name}: want a function of the run and its input`);
  }
  const handlers = {
    methods: { Start() {}, Signal() {}, Cancel() {}, Retry() {} },
    queries: { Status() {}, Result() {} },
  };
  const kind: Entity = entity(name, {
    state: null,
    expire,
    requests: input && { Start: input },
    ...handlers,
  });
  return { ...kind, workflow: { run, concurrency, cron, zone, input } };
}

export function isWorkflow(kind: Entity | undefined): kind is Workflow {
  return kind !== undefined && "workflow" in kind;
}
