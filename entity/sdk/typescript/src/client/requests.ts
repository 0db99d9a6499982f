import { duration } from "../common/duration.js";
import type { CallError } from "../common/errors.js";
import { rejectOptions } from "../common/options.js";
import { runningHandler } from "../common/shared.js";
import { Attempts } from "./attempts.js";
import { closedError, failure, problemError, unsent } from "./failures.js";
import { quote } from "./http.js";
import { Place } from "./lane.js";
import type { Nodes } from "./nodes.js";
import type { CallOptions, ClientOptions } from "./options.js";
import { type Answer, type Answers, answersOf, Call, type Get, replyIn } from "./request.js";
import { Budgets, sleep } from "./retry.js";
import { type Bearer, type Caller, sharingKey, TokenFailure } from "./token.js";
import { traceparent } from "./trace.js";
import { Watchdog } from "./watchdog.js";
import { type Turn, Windows } from "./window.js";

// Times are in milliseconds.
const defaultRetryFor = 15_000;
const defaultRetryBudget = 0.1; // retries per call
// Lets the node report a timeout first, because it may know the outcome.
const maxDeadlineLag = 1000;
const behindOthers = "behind the client's earlier calls";

/** The attempt that has got a chunk or the reply, after which nothing is retried. Always close it. */
interface Answered {
  first: Answer;
  next(): Promise<Answer>;
  close(): void;
}

/**
 * Makes a client's requests.
 *
 * Invariant: it retries a request only if that cannot apply it twice, and never after its first
 * chunk.
 */
export class Requests {
  #nodes: Nodes;
  #timeout: number | undefined;
  #retryFor: number;
  #budgets: Budgets;
  #windows = new Windows();

  constructor(nodes: Nodes, { timeout, retryFor, retryBudget }: ClientOptions) {
    this.#nodes = nodes;
    this.#timeout = timeout;
    this.#retryFor = retryFor ?? defaultRetryFor;
    this.#budgets = new Budgets(retryBudget ?? defaultRetryBudget);
  }

  /** Returns the reply of a request without chunks. */
  reply(request: Call | Get, caller: Caller, options: CallOptions): Promise<any> {
    const reply = this.#begin(request, caller, options).then(({ first, close }) => {
      close();
      return replyIn(first);
    });
    return tracked(reply, options);
  }

  /** Yields the chunks of a call, and returns its reply. */
  async *stream(call: Call, caller: Caller, options: CallOptions): AsyncGenerator<any, any> {
    const { first, next, close } = await tracked(this.#begin(call, caller, options), options);
    try {
      for (let answer = first; ; answer = await tracked(next(), options)) {
        if (!("chunk" in answer)) {
          this.#nodes.completedCalls++;
          return replyIn(answer);
        }
        yield answer.chunk;
      }
    } finally {
      close();
    }
  }

  /** Makes a request in its turn, which ends once it can no longer be retried. */
  async #begin(request: Call | Get, caller: Caller, options: CallOptions): Promise<Answered> {
    const run = runningHandler();
    addParams(request, options, run !== undefined);
    if (run) {
      const transaction = await run.admitRequest();
      if (transaction && !options.independent) request.params.transaction = transaction;
    }

    const { timeout = this.#timeout, signal } = options;
    if (typeof (timeout ?? 0) !== "number" || Number.isNaN(timeout)) {
      throw new TypeError("timeout: want a number of milliseconds");
    }
    const start = performance.now();
    const deadline = start + (timeout ?? Infinity);
    let first = caller.first?.();
    if (first instanceof Promise) {
      const asked = first.catch(() => undefined); // The first attempt reports a failure.
      first = await within(asked, "waiting for the token", signal, deadline);
    }
    const user = first?.isUser ? sharingKey(first) : "";
    // A handler's call must not queue behind the call that runs the handler.
    const turn = request instanceof Call && !run ? this.#turnOf(request, caller, user) : undefined;
    const place = turn instanceof Place ? turn : undefined;
    const budget = this.#budgets.enter(user);
    let sharedTurn: Turn | undefined;
    try {
      const ready = turn?.ready;
      if (ready) await within(ready, behindOthers, signal, deadline);
      // All users share the method's window too, but not while they wait to retry.
      if (user && turn && !place) sharedTurn = this.#turnOf(request as Call, caller, "");
      if (sharedTurn?.ready) await within(sharedTurn.ready, behindOthers, signal, deadline);
      const times = { start, deadline, retryFor: this.#retryFor };
      const attempts = new Attempts(this.#nodes, budget, request, caller, times);
      for (;;) {
        const outcome = await this.#attempt(attempts, place, signal);
        if (typeof outcome !== "number") return outcome;
        sharedTurn?.done();
        sharedTurn = undefined;
        if (outcome > 0) await sleep(outcome, signal);
      }
    } finally {
      this.#budgets.leave(user, budget);
      sharedTurn?.done();
      turn?.done();
    }
  }

  #turnOf(call: Call, caller: Caller, user: string): Turn | undefined {
    const socket = this.#nodes.socketOf(caller);
    if (socket)
      return "durable" in call.params
        ? undefined
        : socket.enter(call.method, call.key, call.fitsSocket);
    return this.#windows.enter(call.method, call.awaitsRun, user);
  }

  /** Makes one attempt. If it fails, it returns the wait before the next one, or throws. */
  async #attempt(
    attempts: Attempts,
    place: Place | undefined,
    signal: AbortSignal | undefined,
  ): Promise<Answered | number> {
    const nodes = this.#nodes;
    if (nodes.closed) throw closedError(attempts.unresolved ? "unknown" : "not-executed");
    const index = nodes.current;
    const watchdog = new Watchdog(signal, attempts.timeLeft() + maxDeadlineLag, nodes.watchdogs);
    let answers: Answers | undefined;
    const close = () => {
      answers?.close();
      watchdog.close();
    };
    const errorOf = (cause: unknown): CallError => {
      signal?.throwIfAborted();
      const error = failure(cause, nodes.addresses[index]!);
      return nodes.closed ? closedError(error.outcome) : error;
    };
    const next = async () => {
      try {
        const answer = await answers!.next();
        if (answer.error) throw problemError(answer.error, "unknown");
        return answer;
      } catch (cause) {
        throw attempts.giveUp(errorOf(cause), index, watchdog.aborted);
      }
    };

    let bearer: Bearer | undefined;
    let first: Answer | undefined;
    try {
      const { caller } = attempts;
      bearer = caller.renewable
        ? await nodes.awaitToken(caller.bearer(), watchdog)
        : (caller.bearer() as Bearer);
      answers = await this.#send(attempts, bearer, place, index, watchdog);
      first = await answers.next();
      nodes.learnFrom(attempts.request, first, answers.received);
      if (first.error) throw problemError(first.error, "not-executed");
      if (attempts.request instanceof Call && !first.query) nodes.completedCalls++;
      attempts.succeeded();
      return { first, next, close };
    } catch (cause) {
      close();
      const error = errorOf(cause);
      if (error.outcome !== "answered") place?.lane.failed(place);
      if (error instanceof TokenFailure) throw error.cause; // It may be a framework's redirect.
      if (!bearer) return attempts.waitForToken(error);
      return first?.skipped ? 0 : attempts.waitAfter(error, index, watchdog.aborted);
    }
  }

  /** Sends an attempt over a socket if it can, and otherwise over HTTP. */
  async #send(
    attempts: Attempts,
    bearer: Bearer,
    place: Place | undefined,
    index: number,
    watchdog: Watchdog,
  ): Promise<Answers> {
    const { request, caller } = attempts;
    const setTimeLeft = () => {
      const left = attempts.timeLeft();
      if (left < Infinity) request.params.timeout = duration(Math.max(left, 1))!;
    };
    if (place) place.bearer = bearer;
    // From the last check on, nothing may come between a call and its link.
    for (let ready = place?.ready; ready; ready = place?.ready)
      await watchdog.before(ready, behindOthers);
    if (watchdog.aborted) throw unsent(watchdog.reason, "before it was sent");
    caller.checkCurrent?.();
    const follows = place?.lane.isBusy;
    place?.lane.sent(place.fitsSocket ? this.#nodes.socket!.link(bearer, index) : undefined);
    if (request instanceof Call && this.#nodes.prefersSocket(request)) {
      const body = () => {
        setTimeLeft();
        return request.overSocket(follows);
      };
      const allowance = request.awaitsRun ? "waits" : "calls";
      const operation = await this.#nodes.open(
        { type: "call", allowance, bearer, body },
        caller,
        index,
        watchdog,
      );
      if (operation) return operation;
    }
    setTimeLeft();
    return answersOf(
      await this.#nodes.fetch(request.path, request.overHttp(), bearer, index, watchdog),
    );
  }
}

/** Makes the running handler wait for a request, unless that is independent. */
function tracked<T>(promise: Promise<T>, { independent }: CallOptions): Promise<T> {
  const run = independent ? undefined : runningHandler();
  return run ? run.track("a client's request", "read", promise) : promise;
}

/** Waits for something before the first attempt. `what` describes that wait in an error. */
function within<T>(
  ready: Promise<T>,
  what: string,
  signal: AbortSignal | undefined,
  deadline: number,
): Promise<T> {
  const watchdog = new Watchdog(signal, deadline - performance.now());
  return watchdog.before(ready, what).finally(() => {
    watchdog.close();
    signal?.throwIfAborted();
  });
}

/** Checks the options, and adds the parameters that all attempts share. */
function addParams(request: Call | Get, options: CallOptions, inHandler: boolean) {
  const { params } = request;
  const parent = traceparent();
  if (parent) params.traceparent = parent;
  if (!(request instanceof Call)) return;

  const { timeout, idempotencyKey, signal, independent, ...unknown } = options;
  rejectOptions(request.method, unknown);
  if (inHandler && !independent) params["from-handler"] = "true";
  if (idempotencyKey === undefined) return;
  quote(idempotencyKey, "idempotencyKey");
  // HTTP would refuse or drop these, so the key would depend on the transport.
  if (/\p{Cc}|^ | $/u.test(idempotencyKey)) {
    throw new TypeError("idempotencyKey: want no control characters, and no spaces at its ends");
  }
  params["idempotency-key"] = idempotencyKey;
}
