// A declared workflow, and what its function gets.

import type { Duration } from "../common/duration.js";
import type { BranchOutcome, NamedOutcome } from "../common/errors.js";
import type { Caller } from "./context.js";
import type { Entity } from "./entity.js";
import type { Schema } from "./schema.js";
import type { Arguments, Empty, ReplyOf, Target, TargetName } from "./signatures.js";
import type { CheckResult } from "./storable.js";

/** Applies to each key, across the cluster. It needs a `concurrency`, a `rate`, or both. */
export interface Limit<Input = any> {
  /** Returns up to 256 bytes, and depends only on the input. Without it, all runs share one key. */
  key?: (input: Input) => string | number;
  /** How many runs may have begun and not ended, up to 1,000. Waiting and paused runs count. */
  concurrency?: number;
  /** How many runs may begin per s, m, h or d, such as "10/s". */
  rate?: string;
  /** How many runs may be queued. Then `start` fails with status 429. The default is 100,000. */
  backlog?: number;
}

/** The third argument of `workflow`. */
export interface WorkflowOptions<Input = any> {
  /** Keeps new runs "queued" until their key has room. */
  limit?: Limit<Input>;
  /** Deletes a run this long after its end. The default is 7 days. */
  expire?: Duration;
  /** Limits the running steps per node. The default is 1,000. */
  concurrency?: number;
  /** Starts a run at each tick, in the time `zone`. */
  cron?: string;
  /** An IANA name, such as "Europe/Berlin". The default is UTC. */
  zone?: string;
  /** Lets `cron` start a run while the previous one is open. By default it skips that tick. */
  overlap?: boolean;
  /**
   * A Standard Schema. The function receives its output, and an invalid input fails the run with
   * status 400.
   */
  input?: Schema;
}

/** The options that steps, calls, sleeps and waits for signals have in common. */
export interface OperationOptions {
  /**
   * Tells apart the operations of a loop, such as by the id of their item. Without it they are
   * matched by their position, so a loop in another order would get the results of other items.
   */
  key?: string | number;
  /** Keeps a cancellation from refusing or interrupting it. Every compensation needs that. */
  shield?: boolean;
}

/** The options of `run.call` for a child workflow. */
export interface ChildOptions extends OperationOptions {
  /** Accepts a child that exists already. Others may wait for it too, so it is never canceled. */
  join?: boolean;
}

export type { BranchOutcome, NamedOutcome };

/** A signal's value, and who has sent it. */
export interface SignalWithCaller<T = any> {
  value: T;
  caller: Caller;
}

/** A signal that a race's loser has taken from the inbox. No other wait gets it. */
export interface TakenSignal {
  name: string;
  value: any;
}

/** The result of `run.branch`. */
export interface BranchHandle<T = any> {
  /** Waits for its end, and returns its value or throws its error. */
  result(): Promise<T>;
  /**
   * Cancels it, and waits for its end. It throws the branch's error, unless that is Canceled. The
   * branch may have completed nevertheless, which `result` tells.
   */
  cancel(): Promise<void>;
}

type ValueOf<F> = F extends (run: any) => infer T ? Awaited<T> : never;

/**
 * The winner of `run.race`. A loser is usually "canceled". It has "completed" if a step or a call
 * that was under way has still let it finish. Its `signals` are those that it had taken already.
 */
export type Winner<Branches> = {
  [Name in keyof Branches]: {
    name: Name;
    value: ValueOf<Branches[Name]>;
    losers: {
      [Loser in Exclude<keyof Branches, Name>]: BranchOutcome<ValueOf<Branches[Loser]>> & {
        signals: TakenSignal[];
      };
    };
  };
}[keyof Branches];

/**
 * The defaults are 12 `attempts` with a `timeout` of 5 minutes each, and a `backoff` that starts at
 * 100 ms and doubles.
 */
export interface StepOptions extends OperationOptions {
  /** Limits each attempt. */
  timeout?: Duration;
  /** Includes the first attempt, so 1 disables retries. */
  attempts?: number;
  /** The delay before the first retry. */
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
  /**
   * Aborts at the timeout, on a cancellation, and before the node shuts down. In the last two cases,
   * a result that the step still returns counts.
   */
  readonly signal: AbortSignal;
  /**
   * Sends a transient event to all of the run's subscribers. It does nothing after the attempt's
   * end.
   */
  readonly emit: (event: unknown) => Promise<void>;
}

/**
 * The function of a step. Its result must be JSON or a Uint8Array, so not a Date, a Map or the
 * instance of a class. Use this type for the argument of a generic helper around `run.step`.
 */
export type StepFunction<T> = ((attempt: Attempt) => T) & CheckResult<T>;

/**
 * The operations of a run. A failed one throws an EntityError, and a canceled one Canceled. Each
 * belongs to a branch, and no branch ends before its operations.
 */
export interface WorkflowRun<Input = any> {
  /** The id with which the run was started, such as "order-7". */
  readonly id: string;
  /**
   * Who has started the run, with a user's claims as they were then. `continueAsNew` keeps it. A
   * node starts a child or a cron run, so their caller has the role "admin".
   */
  readonly caller: Caller;
  /**
   * Runs `fn` at least once, and records its result, which is JSON or a Uint8Array. An
   * EntityError with a 4xx status other than 408 and 429 is not retried.
   */
  step<T>(name: string, fn: StepFunction<T>, options?: StepOptions): Promise<Awaited<T>>;
  /**
   * Starts a child workflow, and returns its result. With null, it gets a unique id. If another run
   * has the id, the call fails with status 409, unless you pass `join`.
   */
  call<I, O>(
    name: string,
    child: Workflow<string, I, O>,
    id: string | null | undefined,
    ...args: Arguments<(input: I) => O, ChildOptions>
  ): Promise<O>;
  /** Calls a method, such as "stock.Reserve", exactly once. */
  call<N extends string>(
    name: string,
    method: TargetName<N, "methods">,
    key: string,
    ...args: Arguments<Target<N>, OperationOptions>
  ): Promise<ReplyOf<Target<N>>>;
  /** Waits, across restarts and deploys. For a timeout, use it in a branch of `race`. */
  sleep(name: string, duration: Duration, options?: OperationOptions): Promise<void>;
  /** Returns the next signal's value, and who has sent it. */
  signal<T = any>(
    name: string,
    options: OperationOptions & { withCaller: true; timeout?: undefined },
  ): Promise<SignalWithCaller<T>>;
  /** Returns the next signal's value and who has sent it, or undefined after the timeout. */
  signal<T = any>(
    name: string,
    options: OperationOptions & { withCaller: true; timeout?: Duration },
  ): Promise<SignalWithCaller<T> | undefined>;
  /**
   * Returns the next signal's value, or true if it has none. It returns undefined after the
   * timeout, or if the inbox is closed and has no such signal.
   */
  signal<T = any>(name: string, options?: OperationOptions & { timeout?: undefined }): Promise<T>;
  /** Returns the next signal's value, or undefined after the timeout. */
  signal<T = any>(
    name: string,
    options: OperationOptions & { timeout?: Duration },
  ): Promise<T | undefined>;
  /**
   * Makes further signals fail with status 412, until the run continues as new. Then take those that
   * were acknowledged before, until `signal` returns undefined.
   */
  closeInbox(): Promise<void>;
  /**
   * Runs `fn` beside its caller. When the caller's function ends, the branch is canceled and
   * awaited. If it has failed and nobody has asked for its result, the caller fails with its error.
   * With `shield`, it ignores every cancellation but its own.
   */
  branch<T>(fn: (run: WorkflowRun) => T, options?: { shield?: boolean }): BranchHandle<Awaited<T>>;
  /**
   * Runs each function in a branch. Once one has ended, it cancels the others, and waits until they
   * have ended too. It throws if the winner has, and adds `outcomes` to the error. A branch that was
   * only canceled wins only if all were. One whose compensation has failed always does.
   */
  race<B extends Record<string, (run: WorkflowRun) => unknown>>(branches: B): Promise<Winner<B>>;
  /**
   * Runs each function in a branch, by default all at once, and returns their values. After a
   * failure it starts no more, cancels the rest, waits until they have ended, and throws that error,
   * with `outcomes`.
   */
  all<const B extends readonly ((run: WorkflowRun) => unknown)[]>(
    branches: B,
    options?: { concurrency?: number },
  ): Promise<{ -readonly [I in keyof B]: ValueOf<B[I]> }>;
  /** Sets the `progress` of the run's status, of at most 16 KiB. The next operation stores it. */
  setProgress(value: unknown): void;
  /** Replaces `Date.now`: returns when the latest operation ended, in Unix milliseconds. */
  now(): number;
  /** Replaces `Math.random`. */
  random(): number;
  /** Replaces `crypto.randomUUID`. */
  uuid(): string;
  /** Is false for runs that passed this point under older code. */
  patched(name: string): boolean;
  /** Starts over with an empty journal and the same inbox, unless canceled. Return its result. */
  continueAsNew(
    ...input: undefined extends Input ? [input?: Input] : [input: Input]
  ): Promise<never>;
}

/** Describes a run. Times are Unix milliseconds. */
export interface RunStatus {
  status: "queued" | "running" | "waiting" | "paused" | "completed" | "failed" | "canceled";
  /** What it waits for, or why it has paused or failed. */
  detail?: string;
  started: number;
  /** When its journal last grew. */
  updated: number;
  /** The length of its journal. */
  entries: number;
  /** The latest value of `run.setProgress`. Only `status` returns it. */
  progress?: any;
  /** How many signals are in its inbox. Once it has ended, they are `unread`. */
  signals?: number;
  unread?: number;
  inbox_closed?: boolean;
  cancel_requested?: boolean;
  node?: string;
  steps?: { op: string; attempt: number; began?: number }[];
}

type Methods<Input> = {
  Start: (input: Input) => RunStatus;
  Signal: (request: { name: string; value?: unknown; start?: { input?: Input } }) => RunStatus;
  Cancel: (request?: { force?: boolean }) => RunStatus;
  Retry: (request?: { from?: string; dry_run?: boolean }) => RunStatus & {
    /** The operations that run again, with the ids of steps. */
    repeats?: { op: string; outcome: string; id?: string; previous_id?: string }[];
    repeated?: number;
  };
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
  /** @internal */
  readonly workflow: WorkflowOptions & { run: (run: WorkflowRun, input: any) => unknown };
}
