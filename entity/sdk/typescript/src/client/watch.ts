import type { CallError } from "../common/errors.js";
import { parse, stringify } from "../common/json.js";
import { closedError, failure, problemError } from "./failures.js";
import { lines, quote } from "./http.js";
import type { Nodes } from "./nodes.js";
import type { Operation } from "./operation.js";
import { backoff, isTransient, sleep } from "./retry.js";
import { type Caller, type Callers, needsToken } from "./token.js";
import { Watchdog } from "./watchdog.js";

/**
 * A result, or the error that makes the previous one stale. `reset` means that the result may be
 * older than the previous one: the store was restored, or in-memory state may have been lost.
 */
export type Update<T> =
  { type: "result"; result: T; reset: boolean } | { type: "error"; error: CallError };

/**
 * The results of a query: the current one, and then each different one. A slow loop skips to the
 * newest. Each includes the writes that this client had completed when your loop asked for it.
 * Iterating waits through outages, and throws any other error, such as the query's own.
 */
export interface Watch<T> extends AsyncIterable<T> {
  /** Also yields all errors, and continues after them. */
  updates(): AsyncGenerator<Update<T>, void>;
}

// Times are in milliseconds.
const maxSilence = 45_000; // three of the node's heartbeats
const refusalDelay = 2000;
const maxRequest = 4096; // characters

/** A call of a query. Equal ones have the same `line`. */
export class Target {
  readonly line: string;
  #request: string | undefined;

  constructor(
    readonly method: string,
    readonly key: string,
    readonly request: unknown,
  ) {
    this.#request = request === undefined ? undefined : stringify(request, "request");
    if (this.#request && this.#request.length > maxRequest) {
      throw new RangeError("request: that of a watch has at most 4 KiB");
    }
    const members = `"method":${quote(method, "query")},"key":${quote(key, "key")}`;
    this.line = this.#request ? `{${members},"request":${this.#request}}` : `{${members}}`;
  }

  get path(): string {
    const query = new URLSearchParams({ key: this.key, request: this.#request ?? "" });
    return `/v1/watch/${encodeURIComponent(this.method)}?${query}`;
  }
}

/** What a watch last had: an error, or a result with its epoch. It is immutable. */
export interface Latest {
  result?: any;
  epoch?: string;
  error?: CallError;
}

/**
 * Keeps one watch open until `close`, whatever fails.
 *
 * Invariant: `latest` is an error, or covers the first `#covered` of the client's completed calls.
 */
export class Watcher {
  latest: Latest | undefined;
  #covered = 0;
  #requested = 0; // what `#covered` will be once the node has answered
  #waiting: { calls: number; resolve(): void }[] = [];
  #stop = new AbortController();
  #operation: Operation | undefined;
  #watchdog: Watchdog | undefined; // of the running attempt
  #overHttp = false;
  #reopening = false;

  constructor(
    private readonly nodes: Nodes,
    /** Is asked for each attempt. */
    private readonly callers: Callers,
    private readonly target: Target,
    private readonly onChange: () => void,
  ) {
    nodes.renewalListeners.add(this.#onRenewal);
    this.#run().catch(() => {}); // only `close` interrupts it
  }

  close() {
    this.nodes.renewalListeners.delete(this.#onRenewal);
    this.#stop.abort();
    this.#cover(Infinity);
  }

  /** Resolves once `latest` covers so many completed calls, or is an error of the connection. */
  sync(calls: number): Promise<void> | undefined {
    if (calls <= this.#covered) return undefined;
    const synced = new Promise<void>((resolve) => this.#waiting.push({ calls, resolve }));
    if (calls > this.#requested) {
      this.#requested = calls;
      this.#operation?.sync(calls);
      if (this.#overHttp) this.#reopen(); // Only a new request is sure to see a write.
    }
    return synced;
  }

  /** A socket renews its token by itself, but only with equal claims. */
  #onRenewal = (claimsChanged: boolean) => {
    if (claimsChanged || this.#overHttp) this.#reopen();
  };

  /** Replaces the running attempt, without showing an error. */
  #reopen() {
    this.#reopening = this.#watchdog !== undefined;
    this.#watchdog?.abort(new Error("the watch is reopened"));
  }

  #cover(calls: number) {
    this.#covered = Math.max(this.#covered, calls);
    for (const waiter of this.#waiting.splice(0)) {
      if (waiter.calls <= calls) {
        waiter.resolve();
      } else {
        this.#waiting.push(waiter);
      }
    }
  }

  #show(latest: Latest, calls: number) {
    this.latest = latest;
    this.#cover(calls);
    this.onChange();
  }

  async #run() {
    const { nodes } = this;
    const { signal } = this.#stop;
    let reusedCaller: Caller | undefined;
    for (let failures = 0; !nodes.closed;) {
      const index = nodes.current;
      const watchdog = new Watchdog(signal, Infinity, nodes.watchdogs);
      const before = this.latest;
      const { user } = nodes;
      // On a server, a new caller asks for a token, whose claims could reopen all watches again.
      const caller: Caller = reusedCaller ?? this.callers();
      this.#watchdog = watchdog;
      const cause = await this.#attempt(caller, index, watchdog).catch((cause) => cause);
      this.#operation?.close();
      this.#operation = undefined;
      this.#watchdog = undefined;
      this.#overHttp = false;
      watchdog.close();
      signal.throwIfAborted();
      reusedCaller = this.#reopening && nodes.user === user ? caller : undefined;
      if (reusedCaller || nodes.closed || nodes.user !== user) continue;

      if (this.latest !== before) failures = 0;
      const error = failure(cause, nodes.addresses[index]!);
      const renews = needsToken(caller, error) && failures < 2;
      if (!renews) this.#show({ error }, nodes.completedCalls);
      nodes.moveOnFrom(index, false);
      const delay = renews || isOutage(error, true) ? error.retryAfter : refusalDelay;
      await sleep(backoff(failures++, delay), signal);
    }
    this.#show({ error: closedError("not-executed") }, Infinity);
  }

  /** Ends only by throwing. */
  async #attempt(caller: Caller, index: number, watchdog: Watchdog): Promise<never> {
    let calls = 0; // that the attempt's first update covers
    const body = () => {
      calls = this.nodes.completedCalls;
      this.#requested = calls;
      return this.target.line;
    };
    const receive = ({ error, ...result }: any) =>
      this.#show(error ? { error: problemError(error, "answered") } : result, calls);
    this.#reopening = false;
    const bearer = await this.nodes.awaitToken(caller.newest(), watchdog);
    this.#operation = await this.nodes.open(
      { type: "watch", allowance: "waits", bearer, body },
      caller,
      index,
      watchdog,
    );
    if (this.#requested > calls) this.#operation?.sync(this.#requested);
    while (this.#operation) {
      const { update, synced, error } = await this.#operation.next();
      watchdog.throwIfAborted();
      if (error) throw problemError(error, "not-executed");
      if (update) receive(update);
      if (synced) this.#cover(synced);
    }

    body();
    this.#overHttp = true;
    watchdog.reset(maxSilence);
    const request = { method: "GET", headers: { accept: "text/event-stream" } } as const;
    for await (const line of lines(
      await this.nodes.fetch(this.target.path, request, bearer, index, watchdog),
    )) {
      watchdog.throwIfAborted();
      watchdog.reset(maxSilence);
      if (line.startsWith("data:")) receive(parse(line.slice("data:".length)));
    }
    throw new Error("the node has ended the watch");
  }
}

/** Reports whether an error concerns the connection or the cluster, and not the query. */
export function isOutage(error: CallError, wasOpen: boolean): boolean {
  return isTransient(error, wasOpen) || [429, 504].includes(error.status);
}

export function watchOf<T>(
  nodes: Nodes,
  caller: Caller,
  target: Target,
  signal?: AbortSignal,
): Watch<T> {
  const updates = (returned: AbortSignal) => updatesOf(nodes, caller, target, returned, signal);
  return {
    updates: () => interruptible(updates),
    [Symbol.asyncIterator]: () => interruptible((returned) => resultsOf<T>(updates(returned))),
  };
}

/** A generator's `return` waits for its pending `next`, so this one signals it first. */
function interruptible<T>(start: (returned: AbortSignal) => AsyncGenerator<T, void>) {
  const returned = new AbortController();
  const generator = start(returned.signal);
  const finish = generator.return.bind(generator);
  generator.return = () => {
    returned.abort();
    return finish();
  };
  return generator;
}

async function* resultsOf<T>(updates: AsyncIterable<Update<T>>): AsyncGenerator<T, void> {
  let previous: string | undefined;
  for await (const update of updates) {
    if (update.type === "error") {
      if (!isOutage(update.error, previous !== undefined)) throw update.error;
    } else if (previous !== textOf(update)) {
      previous = textOf(update);
      yield update.result;
    }
  }
}

function textOf({ result, error }: Latest): string {
  return error ? `${error.status}: ${error.message}` : stringify(result ?? null);
}

async function* updatesOf(
  nodes: Nodes,
  caller: Caller,
  target: Target,
  returned: AbortSignal,
  signal?: AbortSignal,
): AsyncGenerator<Update<any>, void> {
  let wake = () => {};
  const watcher = new Watcher(
    nodes,
    () => caller,
    target,
    () => wake(),
  );
  const close = () => {
    watcher.close();
    wake();
  };
  signal?.addEventListener("abort", close);
  returned.addEventListener("abort", close);
  let seen: Latest | undefined;
  let previous: string | undefined;
  let epoch: string | undefined;
  try {
    for (let calls = nodes.completedCalls; ;) {
      if (watcher.latest === seen && !signal?.aborted && !returned.aborted) {
        await new Promise<void>((resolve) => {
          wake = resolve;
        });
      }
      signal?.throwIfAborted();
      await watcher.sync(calls);
      signal?.throwIfAborted();
      if (nodes.closed || returned.aborted) return;
      caller.checkCurrent?.();
      seen = watcher.latest!;
      const text = textOf(seen);
      if (text === previous) continue; // after a reconnect
      previous = text;
      if (seen.error) {
        yield { type: "error", error: seen.error };
      } else {
        yield { type: "result", result: seen.result, reset: (epoch ?? seen.epoch) !== seen.epoch };
        epoch = seen.epoch;
      }
      calls = nodes.completedCalls;
    }
  } finally {
    signal?.removeEventListener("abort", close);
    watcher.close();
  }
}
