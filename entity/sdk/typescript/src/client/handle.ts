// A client's handle of one run of a workflow.
import { CallError, Canceled } from "../common/errors.js";
import { rejectOptions } from "../common/options.js";
import type { Arguments } from "../types/signatures.js";
import type { RunStatus } from "../types/workflow.js";
import type { CallOptions, SubscribeOptions } from "./options.js";
import { isOverload, isTransient } from "./retry.js";
import type { Notice } from "./subscription.js";
import type { Caller } from "./token.js";

const resultTimeout = 30_000; // milliseconds, of the query Result
const runCanceled = 410;

/** How a handle reaches its run. */
export interface RunCalls {
  /** Returns the identity of an operation that begins now. All its requests have it. */
  caller(): Caller;
  call(method: string, request: unknown, options?: CallOptions, caller?: Caller): Promise<any>;
  /** Makes a call that answers with the run's result. */
  wait(
    method: "Start" | "Result",
    request: unknown,
    options: CallOptions,
    caller: Caller,
  ): Promise<any>;
  subscribe(options?: SubscribeOptions): AsyncGenerator<Notice, void>;
  /** Whether the calls are ordered, so that signals would queue behind a start that waits. */
  isOrdered: boolean;
}

export function workflowHandle({
  caller,
  call,
  wait,
  subscribe,
  isOrdered,
}: RunCalls): WorkflowHandle {
  return {
    start: (...args) => call("Start", args[0], args[1]),
    run(...[input, { timeout = Infinity, signal, ...unknown } = {}]) {
      rejectOptions("run", unknown);
      const who = caller();
      const result = (timeout?: number) => wait("Result", undefined, { timeout, signal }, who);
      const first = (timeout?: number) =>
        isOrdered
          ? call("Start", input, { timeout, signal }, who).then(() => result(timeout))
          : wait("Start", input, { timeout, signal }, who);
      return awaitResult(result, timeout, first);
    },
    signal: (name, value, { start, ...options } = {}) =>
      call("Signal", { name, value, start }, options),
    cancel: ({ force, ...options } = {}) => call("Cancel", { force }, options),
    status: (options) => call("Status", undefined, options),
    result({ timeout = Infinity, signal } = {}) {
      const who = caller();
      return awaitResult((timeout) => wait("Result", undefined, { timeout, signal }, who), timeout);
    },
    events: (options) => untilEnd(subscribe(options)),
  };
}

/**
 * A run publishes one event when it ends, and one when a retry resumes it. So it has ended while
 * their number is odd.
 */
async function* untilEnd(notices: AsyncGenerator<Notice, void>): AsyncGenerator<Notice, void> {
  for await (const notice of notices) {
    if (!notice.transient && notice.seq % 2 === 1) return;
    if (notice.transient || notice.type !== "event") yield notice;
  }
}

type Ask = (timeout?: number) => Promise<any>;

/**
 * Repeats the query Result. One that fails late has no time left for its retries, so a transient
 * failure gets a second call. `start` replaces the first call, and is never repeated, because that
 * could start a run again that was deleted meanwhile.
 */
async function awaitResult(ask: Ask, timeout: number, start?: Ask): Promise<any> {
  const deadline = performance.now() + timeout;
  let failedBefore = false;
  for (let next = start ?? ask; ; next = ask) {
    const left = deadline - performance.now();
    try {
      return await next(left < resultTimeout ? left : undefined);
    } catch (error) {
      if (!(error instanceof CallError)) throw error;
      if (error.status === runCanceled) throw new Canceled(error.message);
      if (next === start && error.outcome === "not-executed") throw error;
      const deniesStart = error.status === 404 || error.outcome === "not-executed";
      if (start && next !== start && deniesStart) error.outcome = "unknown";
      const stillRunning = error.status === 504;
      const lost = isTransient(error, false) && !isOverload(error);
      const repeat = stillRunning || (lost && !failedBefore);
      if (!repeat || performance.now() >= deadline) throw error;
      failedBefore = !stillRunning;
    }
  }
}

/** Controls one run. */
export interface WorkflowHandle<Input = any, Result = any> {
  /** Changes nothing if the run exists. If that has another input, it fails with status 409. */
  start(...args: Arguments<(input: Input) => void, CallOptions>): Promise<RunStatus>;
  /** Is `start` and then `result`, in one request. */
  run(
    ...args: Arguments<(input: Input) => void, Pick<CallOptions, "timeout" | "signal">>
  ): Promise<Result>;
  /** With `start`, it first starts the run if there is none, in the same commit. */
  signal(
    name: string,
    value?: unknown,
    options?: CallOptions & { start?: { input?: Input } },
  ): Promise<RunStatus>;
  /** With `force`, the function cannot compensate. That needs the role "admin". */
  cancel(options?: CallOptions & { force?: boolean }): Promise<RunStatus>;
  /** Returns the run's status and progress, without waiting for its end. */
  status(options?: CallOptions): Promise<RunStatus>;
  /**
   * Waits for the run's end, by default without a limit. It throws Canceled, or a CallError if the
   * run has failed or stays paused.
   */
  result(options?: Pick<CallOptions, "timeout" | "signal">): Promise<Result>;
  /** Yields what the steps emit, like `client.subscribe`. It ends with the run. */
  events<T = any>(options?: SubscribeOptions): AsyncGenerator<Notice<T>, void>;
}
