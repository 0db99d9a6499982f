import { parse, stringify } from "../common/json.js";
import type { Notice } from "./client.js";
import type { Operation, Socket } from "./socket.js";
import { escape, lines, problemError, type Watchdog } from "./transport.js";

/** Who is present now, which of these entries are new or changed, and which connections have left. */
export interface PresenceNotice<P = any> {
  type: "presence";
  presence: { connection: string; user: string; value: P }[];
  set: PresenceNotice<P>["presence"];
  left: string[];
}

/** A subscription with presence. It opens and reconnects only while you iterate. */
export interface Subscription<T = any, P = any>
  extends AsyncGenerator<Notice<T> | PresenceNotice<P>, void> {
  /** Replaces your value. Only the latest is sent, at most 20 times a second. It needs the socket. */
  setPresence(value: P | null): void;
}

export const maxSilence = 45_000; // three of the node's heartbeats
const presenceInterval = 50;

/** What a subscription keeps between its attempts. */
export class Subscriber {
  /** The latest value as JSON, if the subscription has presence. */
  presence: string | undefined;
  #entries = new Map<string, PresenceNotice["presence"][number]>();
  #established: Operation | undefined; // holds the presence entry until the next attempt has opened
  #attempt: Operation | undefined;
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
    this.#throttle = setTimeout(() => {
      this.#throttle = undefined;
      if (this.presence !== sent) this.#sendPresence();
    }, presenceInterval);
  }

  /** Returns the query string of an attempt over HTTP. */
  query(): string {
    const parameters = Object.entries({ after: this.after, presence: this.presence }).filter(
      ([, value]) => value,
    );
    return parameters
      .map(([name, value], i) => `${i ? "&" : "?"}${name}=${escape(value!, name)}`)
      .join("");
  }

  /** Yields the notices of one attempt over the socket. */
  async *notices(socket: Socket, signal: AbortSignal): AsyncGenerator<unknown> {
    const target = stringify({ kind: this.kind, key: this.key, after: this.after }).slice(1, -1);
    if (this.#attempt !== this.#established) this.#attempt?.close();
    this.#attempt = socket.open(
      "subscribe",
      () => `{${target}${this.presence ? `,"presence":${this.presence}` : ""}}`,
    );
    for await (const { notice, error } of this.#attempt.lines(signal)) {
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

/** Parses the server-sent events of a subscription. The watchdog runs only while it waits for the node. */
export async function* serverSentNotices(
  response: Response,
  watchdog: Watchdog,
): AsyncGenerator<unknown> {
  let fields = new Map<string, string>();
  for await (const line of lines(response)) {
    watchdog.reset(Infinity);
    if (line) {
      const [, name, value] = /^([^:]*):? ?(.*)$/s.exec(line)!;
      fields.set(name!, value!);
    } else if (fields.has("data")) {
      const [type, id = "", data] = [
        fields.get("event"),
        fields.get("id"),
        parse(fields.get("data")!),
      ];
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
