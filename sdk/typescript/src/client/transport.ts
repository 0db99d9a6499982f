import { CallError, type CallOutcome } from "../common/errors.js";
import { parse, randomToken, stringify } from "../common/json.js";

/** The content type of a streamed call. */
export const ndjson = "application/x-ndjson";

const maxLine = 64 << 20;
const connectErrors = ["ECONNREFUSED", "ENOTFOUND", "EAI_AGAIN", "UND_ERR_CONNECT_TIMEOUT"];

/** Converts a problem. `outcome` applies if the problem states none. */
export function problemError(problem: any, outcome: CallOutcome): CallError {
  const retryAfter = Number(problem.retry_after_ms) || undefined;
  return new CallError(problem.detail, problem.outcome ?? outcome, { ...problem, retryAfter });
}

export function closedError(outcome: CallOutcome): CallError {
  return new CallError("the client is closed", outcome, { status: 499, code: "Canceled" });
}

/** Converts an exception that came before the request was sent. */
export function unsent(cause: unknown, where: string): CallError {
  const error = failure(cause, where);
  return new CallError(error.message, "not-executed", error);
}

/** Converts an error response. */
export async function errorOf(response: Response): Promise<CallError> {
  const { status, headers } = response;
  const text = await response.text();
  // A problem without an outcome is the node's refusal of the request. Any other body is a proxy's.
  if (headers.get("content-type")?.startsWith("application/problem+json")) {
    return problemError({ ...parse(text), status }, "not-executed");
  }
  const retryAfter = Number(headers.get("retry-after")) * 1000 || undefined;
  return new CallError(`HTTP ${status}: ${text.slice(0, 200)}`, "unknown", { status, retryAfter });
}

/** Converts an exception of an attempt. Browsers do not reveal whether the request was sent. */
export function failure(cause: any, address: string): CallError {
  if (cause instanceof CallError) return cause;
  if (cause?.name === "TimeoutError") {
    return new CallError(`${address}: the call timed out`, "unknown", {
      status: 504,
      code: "DeadlineExceeded",
    });
  }
  const refused = connectErrors.includes(cause?.cause?.code) || cause?.cause?.syscall === "connect";
  const message = cause?.cause?.message || cause?.message;
  return new CallError(`${address}: ${message}`, refused ? "not-executed" : "unknown", { cause });
}

const probeInterval = 750;
// A probe may take five; counting them keeps a blocked event loop from failing it.
const probeTick = 250;
const probeTicks = 5;

/**
 * Tells a frozen or cut-off node from a slow method: while requests wait, it asks whether the node
 * is alive.
 */
export class Monitor {
  #waiting = new Set<() => void>();
  #running = false;

  constructor(
    private readonly address: string,
    private readonly fetch: typeof globalThis.fetch,
  ) {}

  /** Calls `abort` if the node goes silent before the result is called. */
  add(abort: () => void): () => void {
    this.#waiting.add(abort);
    if (!this.#running) this.#schedule();
    return () => this.#waiting.delete(abort);
  }

  #schedule() {
    this.#running = true;
    const timer: any = setTimeout(() => void this.#probe(), probeInterval);
    timer.unref?.();
  }

  async #probe() {
    this.#running = this.#waiting.size > 0;
    if (!this.#running) return;
    const silent = new AbortController();
    let ticks = 0;
    const timer = setInterval(() => {
      if (++ticks === probeTicks) silent.abort();
    }, probeTick);
    // Any other failure is a sign of life: a draining node refuses connections, but completes its
    // calls.
    const { address, fetch } = this;
    await fetch(`${address}/livez`, { signal: silent.signal })
      .then((response) => response.text())
      .catch(() => {});
    clearInterval(timer);
    // A browser has six connections to a host.
    const queued = !("process" in globalThis) && this.#waiting.size >= 6;
    if (silent.signal.aborted && !queued) {
      for (const abort of this.#waiting) abort();
    }
    this.#schedule();
  }
}

/** A signal that aborts with its parent, or after a timeout. Always close it. */
export class Watchdog {
  #controller = new AbortController();
  #timer: ReturnType<typeof setTimeout> | undefined;
  #abort = () => this.#controller.abort();
  #unwatch: (() => void) | undefined;
  readonly signal = this.#controller.signal;

  constructor(
    private readonly parent: AbortSignal | undefined,
    timeout: number,
    /** Holds the watchdog until it is closed. */
    private readonly group?: Set<Watchdog>,
  ) {
    group?.add(this);
    if (parent?.aborted) this.#abort();
    parent?.addEventListener("abort", this.#abort);
    this.reset(timeout);
  }

  /** Also aborts when the node at the monitored address goes silent. */
  watch(monitor: Monitor | undefined): this {
    this.#unwatch = monitor?.add(() =>
      this.#controller.abort(new Error("the node does not respond")),
    );
    return this;
  }

  abort(reason: unknown) {
    this.#controller.abort(reason);
  }

  /** Waits for something that a request needs before it is sent. */
  before<T>(promise: Promise<T>, where: string): Promise<T> {
    return new Promise((resolve, reject) => {
      const abort = () => reject(unsent(this.signal.reason, where));
      if (this.signal.aborted) abort();
      this.signal.addEventListener("abort", abort);
      promise.then(resolve, reject);
    });
  }

  reset(timeout: number) {
    clearTimeout(this.#timer);
    if (timeout < 2 ** 31) {
      this.#timer = setTimeout(
        () => this.#controller.abort(new DOMException("timed out", "TimeoutError")),
        timeout,
      );
    }
  }

  close() {
    clearTimeout(this.#timer);
    this.#unwatch?.();
    this.group?.delete(this);
    this.parent?.removeEventListener("abort", this.#abort);
  }
}

/** Yields the complete lines of a body, and cancels the body if the consumer stops early. */
export async function* lines(response: Response): AsyncGenerator<string> {
  const reader = response.body!.getReader();
  const decoder = new TextDecoder();
  let rest = "";
  try {
    for (;;) {
      const part = await reader.read();
      if (part.done) return;
      const complete = decoder.decode(part.value, { stream: true }).split("\n");
      complete[0] = rest + complete[0];
      rest = complete.pop()!;
      if (rest.length > maxLine) throw new Error("a line of the response is too long");
      yield* complete;
    }
  } finally {
    await reader.cancel().catch(() => {}); // rejects if the body has already failed
  }
}

/** Yields a successful response as the lines of a streamed call. */
export async function* answersOf(response: Response): AsyncGenerator<unknown> {
  if (response.headers.get("content-type")?.startsWith(ndjson)) {
    for await (const line of lines(response)) {
      if (line) yield parse(line);
    }
  } else {
    yield {
      reply: parse(await response.text()),
      absent: response.headers.get("mesh-reply") === "absent",
      bytes: response.headers.get("mesh-reply") === "bytes",
    };
  }
}

/**
 * Returns a new id. A call cannot commit once its id has expired, and the store keeps its result
 * until then.
 */
export function callId(lifetime: number): string {
  return `${Math.ceil((Date.now() + lifetime) / 1000) + 60}:${randomToken()}`;
}

/** Percent-encodes text. It refuses lone surrogates by name. */
export function percentEncode(text: string, name: string): string {
  if (typeof text !== "string") throw new TypeError(`${name}: want a string`);
  stringify(text, name);
  return encodeURIComponent(text);
}
