import { CallError } from "../common/errors.js";
import { parse, stringify } from "../common/json.js";
import { problemError } from "./failures.js";
import type { HttpResponse } from "./http.js";
import { lines, percentEncode } from "./http.js";
import type { Nodes } from "./nodes.js";
import type { Operation, Start } from "./operation.js";
import { backoff, isTransient, sleep } from "./retry.js";
import { type Bearer, type Caller, needsToken } from "./token.js";
import { Watchdog } from "./watchdog.js";

/**
 * "open" starts each connection, and "gap" reports missed events. Read the state after either.
 * Emitted events and their gaps are `transient`.
 */
export type Notice<T = any> =
  | { type: "open"; id: string; seq: number; transient?: never }
  | { type: "event"; id: string; seq: number; data: T; transient?: true }
  | { type: "gap"; id: string; seq: number; missed?: number; transient?: true };

/**
 * Who is present now, which of these entries are new or changed, and which connections have left.
 */
export interface PresenceNotice<P = any> {
  type: "presence";
  presence: { connection: string; user: string; value: P }[];
  set: PresenceNotice<P>["presence"];
  left: string[];
}

/** A subscription with presence. It opens and reconnects only while you iterate. */
export interface Subscription<T = any, P = any>
  extends AsyncGenerator<Notice<T> | PresenceNotice<P>, void> {
  /**
   * Replaces your value. Only the latest is sent, at most 20 times a second. Without a
   * socket, the subscription reconnects for it.
   */
  setPresence(value: P | null): void;
}

// Times are in milliseconds.
const maxSilence = 45_000; // three of the node's heartbeats
const reconnectSpread = 200; // a node's subscribers all lose it at once; a socket spreads itself
const presenceInterval = 50;
const maxTokenRefusals = 2; // the expiry, and then the cached token

/** Makes the attempts of one subscription, and yields their notices. */
export async function* follow(
  nodes: Nodes,
  caller: Caller,
  subscriber: Subscriber,
  signal: AbortSignal | undefined,
): AsyncGenerator<unknown, void> {
  const { kind, key } = subscriber;
  if (["", ".", ".."].includes(key)) {
    throw new TypeError(`cannot subscribe to the key "${key}": a URL path cannot hold it`);
  }
  const path = `/v1/entities/${percentEncode(kind, "kind")}/${percentEncode(key, "key")}/events`;
  let failures = 0; // since the last notice
  let refusals = 0; // of the token, since the last notice
  nodes.renewalListeners.add(subscriber.onRenewal);
  try {
    for (let attempt = 0; !nodes.closed; attempt++) {
      const index = nodes.current;
      const watchdog = new Watchdog(signal, Infinity, nodes.watchdogs);
      let retryAfter: number | undefined;
      try {
        subscriber.begin(watchdog);
        const bearer = await nodes.awaitToken(caller.newest(), watchdog);
        const operation = await nodes.open(subscriber.line(bearer), caller, index, watchdog);
        const notices = operation
          ? subscriber.notices(operation)
          : await noticesOverHttp(nodes, path + subscriber.query(), bearer, index, watchdog);
        for await (const notice of notices) {
          failures = 0;
          refusals = 0;
          yield subscriber.apply(notice);
        }
      } catch (cause) {
        signal?.throwIfAborted();
        if (nodes.closed) return;
        caller.checkCurrent?.();
        const renewToken = needsToken(caller, cause) && refusals++ < maxTokenRefusals;
        if (!renewToken && !isResumable(cause, attempt > 0)) throw cause;
        if (cause instanceof CallError) retryAfter = cause.retryAfter;
      } finally {
        watchdog.close();
      }
      nodes.moveOnFrom(index, false);
      const spread = nodes.socket ? 0 : reconnectSpread * Math.random();
      await sleep(backoff(failures, retryAfter) + spread, signal);
      failures++;
    }
  } finally {
    nodes.renewalListeners.delete(subscriber.onRenewal);
    subscriber.close();
  }
}

function isResumable(cause: unknown, retrying: boolean): boolean {
  if (!(cause instanceof CallError)) return true;
  // A restarted cluster answers 404 until an app has announced the kind.
  const restarting = retrying && cause.status === 404;
  return restarting || cause.status === 504 || isTransient(cause, retrying);
}

async function noticesOverHttp(
  nodes: Nodes,
  path: string,
  bearer: Bearer,
  index: number,
  watchdog: Watchdog,
) {
  const headers = { accept: "text/event-stream" };
  watchdog.reset(maxSilence);
  const response = await nodes.fetch(path, { method: "GET", headers }, bearer, index, watchdog);
  return serverSentNotices(response, watchdog);
}

/** What a subscription keeps between its attempts. */
export class Subscriber {
  /** The latest value as JSON, if the subscription has presence. */
  presence: string | undefined;
  #entries = new Map<string, PresenceNotice["presence"][number]>();
  #established: Operation | undefined; // holds the presence entry until the next attempt has opened
  #attempt: Operation | undefined;
  #watchdog: Watchdog | undefined; // of the latest attempt
  #transport: "undecided" | "socket" | "http" = "undecided"; // of the latest attempt
  #throttle: ReturnType<typeof setTimeout> | undefined;

  constructor(
    readonly kind: string,
    readonly key: string,
    public after: string | undefined,
    presence: unknown,
  ) {
    if (presence !== undefined) this.presence = stringify(presence, "presence");
  }

  setPresence(value: unknown) {
    this.presence = stringify(value, "presence");
    if (!this.#throttle) this.#sendPresence();
  }

  #sendPresence() {
    const sent = this.presence!;
    this.#attempt?.setPresence(sent);
    if (this.#transport === "http") {
      this.#watchdog?.abort(new Error("only a new request can change the value"));
    }
    this.#throttle = setTimeout(() => {
      this.#throttle = undefined;
      if (this.presence !== sent) this.#sendPresence();
    }, presenceInterval);
  }

  /** A socket that is replaced ends the attempt by itself, and keeps its presence meanwhile. */
  readonly onRenewal = (claimsChanged: boolean) => {
    if (claimsChanged && this.#transport !== "socket") {
      this.#watchdog?.abort(new Error("the claims have changed"));
    }
  };

  /** Makes the attempt one over HTTP, and returns its query string. */
  query(): string {
    this.close();
    this.#transport = "http";
    const parameters = [];
    if (this.after) parameters.push(`after=${percentEncode(this.after, "after")}`);
    if (this.presence) parameters.push(`presence=${percentEncode(this.presence, "presence")}`);
    return parameters.length > 0 ? `?${parameters.join("&")}` : "";
  }

  /** Begins an attempt. */
  begin(watchdog: Watchdog) {
    if (this.#attempt !== this.#established) this.#attempt?.close();
    this.#watchdog = watchdog;
    this.#transport = "undecided";
  }

  /** Returns the attempt's line. */
  line(bearer: Bearer): Start {
    const target = stringify({ kind: this.kind, key: this.key, after: this.after }).slice(1, -1);
    const body = () => (this.presence ? `{${target},"presence":${this.presence}}` : `{${target}}`);
    return { type: "subscribe", allowance: "waits", bearer, body };
  }

  /** Yields the notices of an attempt over the socket. */
  async *notices(operation: Operation): AsyncGenerator<unknown> {
    this.#attempt = operation;
    this.#transport = "socket";
    for (;;) {
      const { notice, error } = await operation.next();
      if (error) throw problemError(error, "not-executed");
      if (this.#established !== this.#attempt) this.#established?.close();
      this.#established = this.#attempt;
      if (["open", "event", "gap", "presence"].includes(notice?.type)) yield notice;
    }
  }

  /** Records a node's notice, and returns it as the consumer gets it. */
  apply(notice: any): Notice | PresenceNotice {
    if (notice.type !== "presence") {
      this.after = notice.id;
      return notice;
    }
    const set: PresenceNotice["set"] = notice.set ?? [];
    const left = new Set<string>(notice.reset ? this.#entries.keys() : notice.left);
    for (const entry of set) {
      this.#entries.set(entry.connection, entry);
      left.delete(entry.connection);
    }
    for (const connection of left) this.#entries.delete(connection);
    return { type: "presence", presence: [...this.#entries.values()], set, left: [...left] };
  }

  close() {
    this.#established?.close();
    this.#attempt?.close();
  }
}

/**
 * Parses the server-sent events of a subscription. The watchdog runs only while it waits for the
 * node.
 */
async function* serverSentNotices(
  response: HttpResponse,
  watchdog: Watchdog,
): AsyncGenerator<unknown> {
  let fields = new Map<string, string>();
  for await (const line of lines(response)) {
    watchdog.reset(Infinity);
    if (line) {
      const [, name, value] = /^([^:]*):? ?(.*)$/s.exec(line)!;
      fields.set(name!, value!);
    } else if (fields.has("data")) {
      const type = fields.get("event");
      const id = fields.get("id") ?? "";
      const data = parse(fields.get("data")!);
      fields = new Map();
      if (type === "error") throw problemError(data, "unknown");
      if (type === "open" || type === "gap" || type === "presence") yield { type, id, ...data };
      const seq = Number(id.slice(id.lastIndexOf("-") + 1));
      if (type === undefined) yield { type: "event", id, seq, data };
      if (type === "transient") yield { type: "event", id, seq, data, transient: true };
    }
    watchdog.reset(maxSilence);
  }
}
