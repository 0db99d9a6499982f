import { callerOf } from "../entity/authorize.js";
import type { Attempt } from "../types/workflow.js";
import type { StepAttempt } from "./attempt.js";
import type { Branch } from "./branch.js";
import { type Event, errorOf, valueIn } from "./outcome.js";

export type StepFunction = (attempt: Attempt) => unknown;

/** A promise that notices its use: `await` calls the `then` of a subclass. */
class WatchedPromise extends Promise<any> {
  static override readonly [Symbol.species] = Promise;
  awaited = false;

  // biome-ignore lint/suspicious/noThenProperty: it is a promise
  override then(resolved?: any, rejected?: any): Promise<any> {
    this.awaited = true;
    return super.then(resolved, rejected);
  }
}

/**
 * A step, a call or a wait.
 *
 * Invariant: it rejects only once the operations that were pending beside it have ended. So the
 * code after a failed Promise.all cannot compensate for something that has yet to happen.
 */
export class Operation {
  readonly promise: WatchedPromise;
  /** The instance's `eventCount` at its start. */
  readonly beganAt: number;
  /** Of a step. */
  fn?: StepFunction;
  /** The latest one. */
  attempt?: StepAttempt;
  /** Why its attempts should stop. */
  interruption?: Error;
  /** Whether the end of its branch would cancel work, or hide a failure. */
  needsAwait = false;
  /** The signal that it has taken, as the node has sent it, and as the function has got it. */
  signal?: { op: string; value: unknown; bytes?: boolean };
  signalValue?: unknown;
  /** Whether the function gets a SignalWithCaller. */
  withCaller?: boolean;
  #resolve!: (value: unknown) => void;
  #reject!: (error: Error) => void;
  #onEnd: (() => void)[] = [];

  constructor(
    readonly branch: Branch,
    readonly op: string,
    readonly name: string,
    readonly shield: boolean,
  ) {
    this.beganAt = branch.instance.eventCount;
    this.promise = new WatchedPromise((resolve, reject) => {
      this.#resolve = resolve;
      this.#reject = reject;
    });
    this.promise.catch(() => {});
    this.promise.awaited = false;
  }

  get isWait(): boolean {
    return this.op.startsWith("sleep:") || this.op.startsWith("signal:");
  }

  /** Whether it is a call that nothing awaits. Its withdrawal would go unnoticed. */
  get isOneWay(): boolean {
    return this.op.startsWith("call:") && !this.needsAwait && !this.promise.awaited;
  }

  get isForgotten(): boolean {
    return this.needsAwait && !this.promise.awaited;
  }

  end(event: Event) {
    const beside = this.branch.operations;
    beside.delete(this);
    if (!event.error) this.#succeed(event);
    for (const notify of this.#onEnd) notify(); // earlier failures come first
    if (!event.error) return;

    if (!event.error.canceled && !this.promise.awaited) {
      this.needsAwait = true;
      this.branch.unawaitedFailures.push(this);
    }
    if (event.error.canceled) this.branch.interrupted = this.branch.instance.sawCancellation = true;
    else if (this.shield || this.branch.isShielded) this.branch.shieldFailed = true;
    const error = errorOf(this.op, event.error);
    let left = beside.size;
    if (left === 0) this.#reject(error);
    const countDown = () => {
      if (--left === 0) this.#reject(error);
    };
    for (const other of beside) other.#onEnd.push(countDown);
  }

  #succeed(event: Event) {
    let value = valueIn(event);
    if (this.op.startsWith("signal:") && value !== undefined) {
      this.signal = { op: this.op, value: event.value, bytes: event.bytes };
      if (this.withCaller) value = { value, caller: callerOf(event.caller) };
      this.signalValue = value;
      if (this.promise.awaited) this.branch.noteSignal({ name: this.name, value });
      else this.branch.instance.forgottenWaits.push(this);
    }
    this.#resolve(value);
  }
}
