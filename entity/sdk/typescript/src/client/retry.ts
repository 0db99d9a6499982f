// Decides whether and when a failed attempt is repeated. Times are in milliseconds.
import type { CallError } from "../common/errors.js";
import { Watchdog } from "./watchdog.js";

const minBackoff = 20;
const maxBackoff = 1000;

const reserve = 10; // retries
// Backoff lets one call retry at most this often, so the reserve never runs out for a lone call.
const refillInterval = maxBackoff / 2;
const savedCalls = 1000; // whose deposits the budget can hold

/**
 * Reports whether another attempt may succeed. A restarted node answers 501 until its app is up.
 * On a first attempt, a misspelled kind is the likelier cause.
 */
export function isTransient({ status, outcome }: CallError, retrying: boolean): boolean {
  if (outcome === "answered") return false;
  return [0, 421, 429, 502, 503].includes(status) || (retrying && status === 501);
}

/** Reports whether a working node has rejected the attempt. A 503 without a delay is a failure. */
export function isOverload({ status, outcome, retryAfter }: CallError): boolean {
  const asksToWait = status === 429 || (status === 503 && retryAfter !== undefined);
  return asksToWait && outcome === "not-executed";
}

/** Returns a random wait that doubles with each round, and exceeds the delay that a node asks for. */
export function backoff(round: number, retryAfter = 0): number {
  const limit = Math.min(minBackoff * 2 ** round, maxBackoff);
  return Math.max(limit / 2, retryAfter) * (1 + Math.random());
}

/** Waits, or throws the signal's reason. */
export async function sleep(time: number, signal: AbortSignal | undefined) {
  signal?.throwIfAborted();
  const timer = new Watchdog(signal, time);
  await new Promise<void>((resolve) => {
    timer.onAbort = resolve;
  });
  timer.close();
  signal?.throwIfAborted();
}

/** After this long without a rejection that the tokens could not cover, an overload is over. */
const overloadEnds = 10_000;
/** A batch's backlog may grow by this factor, because the client makes other calls too. */
const batchSlack = 1.125;

/**
 * Tells a finite batch from a lasting overload. The unfinished calls of a batch become fewer, so it
 * can wait. In an overload they become more, and the excess must fail.
 */
export class Backlog {
  #calls = 0;
  #state: "calm" | "batch" | "overload" = "calm";
  #allowed = 0; // calls in a batch
  #rejectedAt = 0;
  /** When a call last succeeded, by `performance.now`. */
  succeededAt = -Infinity;
  /** The same for a call that had been rejected. */
  advancedAt = -Infinity;

  enter() {
    this.#calls++;
  }

  leave() {
    if (--this.#calls === 0) this.#state = "calm";
  }

  /** Reports whether a rejected call may wait, although the budget is spent. */
  mayWait(): boolean {
    const now = performance.now();
    if (this.#state === "calm" || now - this.#rejectedAt > overloadEnds) {
      this.#state = "batch";
      this.#allowed = this.#calls * batchSlack;
    }
    this.#rejectedAt = now;
    if (this.#calls > this.#allowed) this.#state = "overload";
    return this.#state === "batch";
  }
}

/**
 * A token bucket that keeps one client's retries after overload from multiplying its load.
 *
 * Invariant: it grants at most `ratio` retries per call, plus the reserve and its refills, and
 * those of a backlog that does not grow.
 */
export class RetryBudget {
  readonly backlog = new Backlog();
  #tokens = reserve;
  #refilledAt = performance.now();

  constructor(private readonly ratio: number) {
    if (!(ratio >= 0)) throw new RangeError(`retryBudget ${ratio}: want 0 or more`);
  }

  /** Counts a new call. */
  deposit() {
    this.#tokens = Math.min(this.#tokens + this.ratio, reserve + this.ratio * savedCalls);
  }

  /** Takes one retry, if there is one. */
  withdraw(): boolean {
    const now = performance.now();
    const refilled = Math.min(this.#tokens + (now - this.#refilledAt) / refillInterval, reserve);
    this.#tokens = Math.max(this.#tokens, refilled);
    this.#refilledAt = now;
    if (this.#tokens < 1) return this.ratio > 0 && this.backlog.mayWait();
    this.#tokens--;
    return true;
  }
}

/** How many concurrent calls of one user use the shared budget. Further calls use the user's own. */
const sharedCallsPerUser = 8;

/**
 * A client's budgets. All ordinary requests share one, so that many users cannot multiply an
 * overload. A user's batch has another, because its rejections may be due to that user's own limits.
 *
 * Invariant: a user has an entry only while they have unfinished calls.
 */
export class Budgets {
  #shared: RetryBudget;
  #users = new Map<string, { calls: number; budget?: RetryBudget }>();

  constructor(private readonly ratio: number) {
    this.#shared = new RetryBudget(ratio);
  }

  /** Returns the budget of a new call. `user` may be empty. Always call `leave`. */
  enter(user: string): RetryBudget {
    let budget = this.#shared;
    if (user) {
      const own = this.#users.get(user) ?? { calls: 0 };
      this.#users.set(user, own);
      if (++own.calls > sharedCallsPerUser) budget = own.budget ??= new RetryBudget(this.ratio);
    }
    budget.backlog.enter();
    return budget;
  }

  leave(user: string, budget: RetryBudget) {
    budget.backlog.leave();
    if (user && --this.#users.get(user)!.calls === 0) this.#users.delete(user);
  }
}

/** Paces the retries of one request. */
export class Retries {
  #failures = 0;
  #rejections = 0;

  constructor(
    private readonly budget: RetryBudget,
    private readonly addresses: number,
  ) {
    budget.deposit();
  }

  /**
   * Returns the wait before the retry after a transient error, or undefined if the time that is
   * `left` or the budget allows none. `unresolved` means that an attempt may have been executed.
   */
  waitAfter(error: CallError, left: number, unresolved: boolean): number | undefined {
    if (!isOverload(error)) {
      // A failure concerns one node, so the wait grows only once every address has failed.
      const round = Math.floor(this.#failures++ / this.addresses);
      const wait = backoff(round, round > 0 ? error.retryAfter : 0);
      return wait < left ? wait : undefined;
    }
    const wait = backoff(this.#rejections++, error.retryAfter);
    // Giving up on an unresolved request would leave its outcome unknown.
    const allowed = wait < left && (unresolved || this.budget.withdraw());
    return allowed ? wait : undefined;
  }
}
