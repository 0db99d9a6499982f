// One request, in the terms of both transports.

import { parse } from "../common/json.js";
import type { HttpRequest, HttpResponse } from "./http.js";
import { lines, ndjson, quote } from "./http.js";

/** A longer line can close a socket, depending on the node's limits. It would also delay others. */
const maxLineBytes = 16 << 10;
/** Is room for the id and the parameters, except for the token of a transaction. */
const envelopeBytes = 2 << 10;

/** The parameters of a call, by the names that the socket has for them. */
export type Params = Record<string, string>;

/** What a node says about an attempt: a `chunk`, or at last a `reply` or an `error`. */
export interface Answer {
  chunk?: any;
  reply?: any;
  error?: any;
  absent?: boolean;
  bytes?: boolean;
  query?: boolean;
  /** It has not run, because an earlier call of its entity has failed. */
  skipped?: boolean;
  store_time?: number;
}

/** The answers to one attempt. Always close it. */
export interface Answers {
  next(): Promise<Answer>;
  close(): void;
  /** The characters that have arrived. */
  received: number;
}

/** A GET, which only HTTP carries. */
export class Get {
  readonly params: Params = {};

  constructor(readonly path: string) {}

  overHttp(): HttpRequest {
    return { method: "GET", headers: headersOf(this.params, "application/json") };
  }
}

/** A call or a message. */
export class Call {
  /** Whether it may wait for the end of a run. A node has a separate allowance for those. */
  awaitsRun = false;
  #members: string; // of its line, except for the parameters

  constructor(
    readonly method: string,
    readonly key: string,
    /** The request as JSON. */
    private readonly body: string | undefined,
    readonly params: Params,
    readonly stream = false,
  ) {
    this.#members = `"method":${quote(method, "method")},"key":${quote(key, "key")}`;
    if (stream) this.#members += `,"stream":true`;
    if (body) this.#members += `,"request":${body}`;
  }

  get fitsSocket(): boolean {
    const { transaction = "", durable = "", "idempotency-key": key = "" } = this.params;
    const text = this.#members + transaction + durable + key;
    const room = maxLineBytes - envelopeBytes;
    if (text.length > room) return false;
    return text.length * 3 <= room || new TextEncoder().encode(text).length <= room;
  }

  get path(): string {
    return `/v1/call/${encodeURIComponent(this.method)}?key=${encodeURIComponent(this.key)}`;
  }

  overSocket(follows: boolean | undefined): string {
    const order = follows === undefined ? "" : `,"follows":${follows}`;
    return `{${this.#members}${order},"params":${JSON.stringify(this.params)}}`;
  }

  overHttp(): HttpRequest {
    const headers = headersOf(this.params, this.stream ? ndjson : "application/json");
    headers["content-type"] = "application/json";
    if ("durable" in this.params) headers.prefer = "respond-async";
    return { method: "POST", headers, body: this.body };
  }
}

function headersOf(params: Params, accept: string): Record<string, string> {
  const headers: Record<string, string> = { accept };
  for (const [name, value] of Object.entries(params)) {
    if (name === "idempotency-key" || name === "traceparent") {
      // The node must get the same bytes as over the socket, or it could apply a call twice.
      headers[name] = String.fromCharCode(...new TextEncoder().encode(value));
    } else {
      const isFreeText = name === "durable" || name === "delay";
      headers[`mesh-${name}`] = isFreeText ? encodeURIComponent(value) : value;
    }
  }
  return headers;
}

/** Returns the answers in a successful response. */
export function answersOf(response: HttpResponse): Answers {
  if (response.header("content-type")?.startsWith(ndjson)) return streamedAnswers(lines(response));
  return {
    received: 0,
    async next() {
      const text = await response.text();
      const form = response.header("mesh-reply");
      this.received = text.length;
      return { reply: parse(text), absent: form === "absent", bytes: form === "bytes" };
    },
    close() {},
  };
}

function streamedAnswers(texts: AsyncGenerator<string>): Answers {
  return {
    received: 0,
    async next() {
      for (let text = await texts.next(); !text.done; text = await texts.next()) {
        const answer = text.value ? parse(text.value) : {};
        if (answer.error) answer.error.outcome ??= "unknown"; // the response has begun
        if ("chunk" in answer || "reply" in answer || answer.error) return answer;
      }
      throw new Error("the response is incomplete");
    },
    close: () => void texts.return(undefined).catch(() => {}),
  };
}

export function replyIn({ reply, absent, bytes }: Answer) {
  if (bytes) return Uint8Array.from(atob(reply), (character) => character.charCodeAt(0));
  return absent ? undefined : reply;
}
