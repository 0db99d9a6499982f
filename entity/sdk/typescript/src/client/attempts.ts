import { CallError } from "../common/errors.js";
import { randomToken } from "../common/json.js";
import { claimsChangedError } from "./failures.js";
import type { Nodes } from "./nodes.js";
import { Call, type Get } from "./request.js";
import { isOverload, isTransient, Retries, type RetryBudget } from "./retry.js";
import { type Caller, needsToken } from "./token.js";

const maxMethodTimeout = 3_600_000; // milliseconds
// An id outlasts its retries by a minute. Longer retries may use this much of that.
const idSlack = 5000;
// The status of a call whose method may run for longer than its id is valid.
const idExpiresEarly = 428;

/**
 * Decides what follows each failed attempt of one request. Times are those of `performance.now`.
 *
 * Invariant: once an attempt may have been executed, the call keeps its id, and is marked as a retry.
 */
export class Attempts {
  #retries: Retries;
  #retryFrom: number;
  #wasRejected = false;
  #failures = 0;
  #extendedId = false;
  #idExtra = 0;
  #idCovers = Infinity; // the end of the retries for which the id was made
  #renewedToken = false;
  #unknown: CallError | undefined; // the last attempt that may have been executed

  constructor(
    private readonly nodes: Nodes,
    private readonly budget: RetryBudget,
    readonly request: Call | Get,
    readonly caller: Caller,
    private readonly times: { start: number; deadline: number; retryFor: number },
  ) {
    // Time in the client's queue counts only while no node answers. So a long queue keeps its
    // retries, but fails together in an outage.
    this.#retryFrom = Math.max(times.start, budget.backlog.succeededAt);
    this.#retries = new Retries(budget, nodes.addresses.length);
    const hasOwnId = "idempotency-key" in request.params || "durable" in request.params;
    if (request instanceof Call && !hasOwnId) {
      this.#assignId(request.stream && times.deadline === Infinity ? maxMethodTimeout : 0);
    }
  }

  /** Whether an attempt may have been executed. */
  get unresolved(): boolean {
    return this.#unknown !== undefined;
  }

  get #retryUntil(): number {
    return Math.min(this.#retryFrom + this.times.retryFor, this.times.deadline);
  }

  succeeded() {
    const { backlog } = this.budget;
    backlog.succeededAt = performance.now();
    if (this.#wasRejected) backlog.advancedAt = backlog.succeededAt;
  }

  timeLeft(): number {
    return this.times.deadline < Infinity ? this.times.deadline - performance.now() : Infinity;
  }

  /**
   * Returns the wait before the next attempt, or throws the request's error. `index` is that of the
   * address, and `silent` means that it has not answered.
   */
  waitAfter(error: CallError, index: number, silent: boolean): number {
    const { params } = this.request;
    const retrying = this.#failures++ > 0;
    if (error.outcome === "unknown") this.#unknown = error;
    const needsLongerId = error.status === idExpiresEarly && error.outcome !== "answered";
    if (needsLongerId && !this.unresolved && !this.#extendedId) {
      this.#assignId(maxMethodTimeout + 1000); // an expiry has whole seconds
      this.#extendedId = true;
      return 0;
    }
    if (this.unresolved && "call-id" in params) params.retry = "true";

    const isRefused = needsToken(this.caller, error);
    if (isRefused && this.caller.claimsChange) {
      const message = `the call's token is no longer valid, and ${this.caller.claimsChange}`;
      throw this.#tokenError(claimsChangedError(message));
    }
    const renew = isRefused && !this.#renewedToken;
    this.#renewedToken ||= renew;
    if (!renew && !isTransient(error, retrying)) throw this.giveUp(error, index, silent);
    this.nodes.moveOnFrom(index, !renew && !isOverload(error));
    if (isOverload(error)) this.#rejected();
    const left = this.#retryUntil - performance.now();
    const wait = this.#retries.waitAfter(error, left, this.unresolved);
    if (wait === undefined) throw this.#finalError(error);
    return wait;
  }

  /** Is `waitAfter` for an attempt without a token, which says nothing about any node. */
  waitForToken(error: CallError): number {
    const left = this.#retryUntil - performance.now();
    const wait = isTransient(error, false) ? this.#retries.waitAfter(error, left, true) : undefined;
    if (wait !== undefined) return wait;
    throw this.#tokenError(error);
  }

  /** Returns the token's error, with the outcome "unknown" if an earlier attempt may have run. */
  #tokenError(error: CallError): CallError {
    return this.unresolved ? new CallError(error.message, "unknown", error) : error;
  }

  /** Is `waitAfter` for an attempt that must be the last. It returns the request's error. */
  giveUp(error: CallError, index: number, silent: boolean): CallError {
    const isNoNode = error.outcome === "unknown" && !error.code; // such as a proxy's 404
    if (silent || isNoNode || isTransient(error, false)) this.nodes.moveOnFrom(index, true);
    return this.#finalError(error);
  }

  /** Restarts the retries at the first rejection, and then while other rejected calls get through. */
  #rejected() {
    const waitingHelps = !this.#wasRejected || this.budget.backlog.advancedAt >= this.#retryFrom;
    this.#wasRejected = true;
    if (!waitingHelps || this.unresolved) return;
    this.#retryFrom = performance.now();
    if (this.#retryUntil > this.#idCovers + idSlack) this.#assignId(this.#idExtra);
  }

  /** The outcome of a request is unknown if that of any attempt was. */
  #finalError(last: CallError): CallError {
    if (!this.#unknown) return last;
    if (last.outcome === "not-executed") return this.#unknown;
    last.outcome = "unknown";
    return last;
  }

  /** A call cannot commit once its id has expired, and the store keeps its result until then. */
  #assignId(extra: number) {
    this.#idExtra = extra;
    const end = this.times.deadline < Infinity ? this.times.deadline : this.#retryUntil;
    this.#idCovers = end;
    const lifetime = Math.max(end - performance.now(), 0) + extra;
    const expiry = Math.ceil((Date.now() + this.nodes.clockOffset + lifetime) / 1000) + 60;
    this.request.params["call-id"] = `${expiry}:${randomToken()}`;
  }
}
