import { duration } from "../common/duration.js";
import type { CallError } from "../common/errors.js";
import { stringify } from "../common/json.js";
import { runningHandler, shared } from "../common/shared.js";
import { rejectOptions } from "../entity/entity.js";
import type { HttpRequest, Nodes } from "./nodes.js";
import type { CallOptions, ClientOptions } from "./options.js";
import { isTransient, Retries, RetryBudget, sleep } from "./retry.js";
import { callLine, type Socket } from "./socket.js";
import {
  answersOf,
  callId,
  closedError,
  failure,
  ndjson,
  percentEncode,
  problemError,
  Watchdog,
} from "./transport.js";

// Times are in milliseconds.
const defaultRetryFor = 15_000;
const defaultRetryBudget = 0.1; // retries per call
// Lets the node report a timeout first, because it may know the outcome.
const maxDeadlineLag = 1000;
const maxMethodTimeout = 3_600_000;
// The status of a call whose method may run for longer than its id is valid.
const idExpiresEarly = 428;
// A larger request takes HTTP, where its refusal cannot close the socket.
const maxSocketBody = 128 << 10;

/** A request in the terms of HTTP. It has `call` if the socket can carry it. */
interface Request extends HttpRequest {
  headers: Record<string, string>;
  call?: { method: string; key: string; stream: boolean };
}

/** Yields the chunks of a request, and returns its reply. */
type Answers = AsyncGenerator<any, any>;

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
  #budget: RetryBudget;

  constructor(nodes: Nodes, { timeout, retryFor, retryBudget }: ClientOptions) {
    this.#nodes = nodes;
    this.#timeout = timeout;
    this.#retryFor = retryFor ?? defaultRetryFor;
    this.#budget = new RetryBudget(retryBudget ?? defaultRetryBudget);
  }

  get(path: string, options: CallOptions): Answers {
    return this.#request({ method: "GET", path, headers: { accept: "application/json" } }, options);
  }

  /** Calls a method or sends a message, as the headers say. */
  post(
    method: string,
    key: string,
    request: unknown,
    options: CallOptions,
    headers: Record<string, string>,
  ): Answers {
    const { timeout, idempotencyKey, signal, independent, ...unknown } = options;
    rejectOptions(method, unknown);
    const post: Request = {
      method: "POST",
      path: `/v1/call/${percentEncode(method, "method")}?key=${percentEncode(key, "key")}`,
      body: request === undefined ? undefined : stringify(request, "request"),
      headers: { "content-type": "application/json", ...headers },
    };
    const { socket } = this.#nodes;
    // A handler's call carries its trace context, and must not queue behind the call that runs the
    // handler.
    if (!socket || headers["mesh-durable"] || runningHandler()) return this.#request(post, options);
    if ((post.body?.length ?? 0) <= maxSocketBody) {
      post.call = { method, key, stream: headers.accept === ndjson };
    }
    return this.#inTurn(socket.turn(method, key), post, options);
  }

  /** Makes a request in its turn, which ends once it can no longer be retried. */
  async *#inTurn(
    turn: ReturnType<Socket["turn"]>,
    request: Request,
    options: CallOptions,
  ): Answers {
    let { timeout = this.#timeout } = options;
    try {
      if (turn?.ready) {
        const start = performance.now();
        const watchdog = new Watchdog(options.signal, timeout ?? Infinity);
        await watchdog.before(turn.ready, "behind earlier calls to the entity").finally(() => {
          watchdog.close();
          options.signal?.throwIfAborted();
        });
        if (timeout !== undefined) timeout -= performance.now() - start;
      }
      return yield* this.#request(request, { ...options, timeout }, turn?.done);
    } finally {
      turn?.done();
    }
  }

  /** Makes one request. A handler must wait for it, unless it is independent. */
  #request(request: Request, options: CallOptions, onChunk?: () => void): Answers {
    const answers = this.#attempts(request, options, onChunk);
    const run = runningHandler();
    if (run && !options.independent) {
      const next = answers.next.bind(answers);
      answers.next = () => run.track("a client's request", "read", next());
    }
    return answers;
  }

  /** Makes the attempts of one request. */
  async *#attempts(request: Request, options: CallOptions, onChunk?: () => void): Answers {
    const nodes = this.#nodes;
    const { timeout = this.#timeout, signal } = options;
    const run = runningHandler();
    const transaction = await run?.admitRequest();

    const start = performance.now();
    const left = (limit = Infinity) => limit - (performance.now() - start);
    const retryFor = Math.min(this.#retryFor, timeout ?? Infinity);
    const streams = request.headers.accept === ndjson;
    const idLifetime = timeout ?? retryFor + (streams ? maxMethodTimeout : 0);
    const headers = headersOf(request, options, run !== undefined, nodes.clockOffset + idLifetime);
    if (transaction && !options.independent) headers.set("mesh-transaction", transaction);
    const retries = new Retries(this.#budget, nodes.addresses.length);
    let extendedId = false;
    let renewedToken = false;
    let unknown: CallError | undefined; // the last attempt that may have been executed
    for (let attempt = 0; ; attempt++) {
      if (nodes.closed) throw closedError(unknown ? "unknown" : "not-executed");
      const index = nodes.current;
      const watchdog = new Watchdog(signal, left(timeout) + maxDeadlineLag, nodes.watchdogs);
      let streamed = false;
      let error: CallError;
      try {
        const answers = this.#attempt(request, headers, () => left(timeout), index, watchdog);
        for await (const answer of answers) {
          if ("reply" in answer) return replyIn(answer);
          if ("error" in answer) {
            const outcome = request.call && !streamed ? "not-executed" : "unknown";
            throw problemError(answer.error, outcome);
          }
          if (!("chunk" in answer)) continue;
          streamed = true;
          onChunk?.();
          yield answer.chunk;
        }
        throw new Error("the response is incomplete");
      } catch (cause) {
        signal?.throwIfAborted();
        error = failure(cause, nodes.addresses[index]!);
        if (nodes.closed) error = closedError(error.outcome);
      } finally {
        watchdog.close();
      }

      if (error.outcome === "unknown") unknown = error;
      const needsLongerId = error.status === idExpiresEarly && error.outcome !== "answered";
      if (needsLongerId && !unknown && !extendedId) {
        headers.set("mesh-call-id", callId(nodes.clockOffset + idLifetime + maxMethodTimeout));
        extendedId = true;
        continue;
      }
      if (unknown && headers.has("mesh-call-id")) headers.set("mesh-retry", "true");
      const renew: boolean = !renewedToken && nodes.needsToken(error);
      renewedToken ||= renew;
      const transient = renew || isTransient(error, attempt > 0);
      if (transient || watchdog.signal.aborted) nodes.moveOnFrom(index);
      if (streamed || !transient) throw finalError(error, unknown);
      const wait = retries.waitAfter(error, left(retryFor), unknown !== undefined);
      if (wait === undefined) throw finalError(error, unknown);
      await sleep(wait, signal);
    }
  }

  /** Yields the answers to one attempt, over either transport. */
  async *#attempt(
    request: Request,
    headers: Headers,
    left: () => number,
    index: number,
    watchdog: Watchdog,
  ): AsyncGenerator<any> {
    const timedHeaders = () => {
      if (left() < Infinity) headers.set("mesh-timeout", duration(Math.max(left(), 1))!);
      return headers;
    };
    const { call, body } = request;
    if (!call) {
      return yield* answersOf(await this.#nodes.fetch(request, timedHeaders(), index, watchdog));
    }
    watchdog.signal.throwIfAborted();
    const socket = this.#nodes.socket!;
    const operation = socket.open("call", () => callLine(call, timedHeaders(), body));
    try {
      for await (const line of operation.lines(watchdog.signal)) {
        this.#nodes.setClock(line.store_time);
        if (line.query) {
          socket.queries.add(call.method);
        } else if ("reply" in line) {
          socket.queries.delete(call.method); // a deploy may have made it a method
        }
        yield line;
      }
    } finally {
      operation.close();
    }
  }
}

function replyIn({ reply, absent, bytes }: { reply: any; absent?: boolean; bytes?: boolean }) {
  if (bytes) return Uint8Array.from(atob(reply), (character) => character.charCodeAt(0));
  return absent ? undefined : reply;
}

/** Returns the headers of a request's first attempt. */
function headersOf(
  request: Request,
  options: CallOptions,
  inHandler: boolean,
  idLifetime: number,
): Headers {
  const headers = new Headers(request.headers);
  const isPost = request.method === "POST";
  const parent = shared.current?.getStore()?.metadata?.traceparent ?? "";
  if (/^[\da-f-]+$/.test(parent)) headers.set("traceparent", parent);
  if (isPost && inHandler && !options.independent) headers.set("mesh-from-handler", "true");
  if (options.idempotencyKey !== undefined) {
    headers.set("idempotency-key", options.idempotencyKey);
  } else if (isPost && !headers.has("mesh-durable")) {
    headers.set("mesh-call-id", callId(idLifetime));
  }
  return headers;
}

/** Returns the error of a request, whose outcome is unknown if that of any attempt was. */
function finalError(last: CallError, unknown: CallError | undefined): CallError {
  if (!unknown) return last;
  if (last.outcome === "not-executed") return unknown;
  last.outcome = "unknown";
  return last;
}
