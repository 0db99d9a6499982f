// Requests over HTTP, whichever API of the runtime makes them.
import { CallError } from "../common/errors.js";
import { parse, stringify } from "../common/json.js";
import { shared } from "../common/shared.js";
import { problemError } from "./failures.js";
import type { Watchdog } from "./watchdog.js";

/** The content type of a streamed call. */
export const ndjson = "application/x-ndjson";

export const maxLine = 64 << 20;

/** The client's part of what exists once per process. */
export const transports = shared as {
  /** Those of Node.js, Bun and Deno. `connect` returns a WebSocket. `bind` keeps the async context. */
  backend?: {
    fetch: Fetch;
    connect(url: string, headers: Record<string, string>): Promise<object>;
    bind<T>(f: () => T): () => T;
    cpuTime?(): number;
  };
};

export interface HttpRequest {
  method: "GET" | "POST";
  headers: Record<string, string>;
  body?: string;
}

/** Read its body once, with `text` or `parts`. */
export interface HttpResponse {
  status: number;
  header(name: string): string | undefined;
  text(): Promise<string>;
  /** Leaving the loop early cancels the request. */
  parts(): AsyncIterable<string>;
}

/** Makes a request. It and its body fail with the watchdog's reason when that aborts. */
export type Fetch = (
  url: string,
  request: HttpRequest,
  watchdog: Watchdog,
) => Promise<HttpResponse>;

export function adaptFetch(fetch: typeof globalThis.fetch): Fetch {
  return async (url, request, watchdog) => {
    const controller = new AbortController();
    watchdog.onAbort = () => controller.abort(watchdog.reason);
    if (watchdog.aborted) watchdog.onAbort();
    const headers = new Headers(request.headers);
    return adaptResponse(await fetch(url, { ...request, headers, signal: controller.signal }));
  };
}

export function adaptResponse(response: Response): HttpResponse {
  return {
    status: response.status,
    header: (name) => response.headers.get(name) ?? undefined,
    text: () => response.text(),
    parts: () => partsOf(response),
  };
}

async function* partsOf(response: Response): AsyncGenerator<string> {
  const reader = response.body!.getReader();
  const decoder = new TextDecoder();
  try {
    for (let part = await reader.read(); !part.done; part = await reader.read()) {
      yield decoder.decode(part.value, { stream: true });
    }
  } finally {
    await reader.cancel().catch(() => {}); // rejects if the body has already failed
  }
}

/** Converts an error response. */
export async function errorOf(response: HttpResponse): Promise<CallError> {
  const { status } = response;
  const text = await response.text();
  if (response.header("content-type")?.startsWith("application/problem+json")) {
    const problem = { ...parse(text), status };
    // A problem without an outcome refuses the request. But a proxy may use this type too, for a
    // failure behind it. A node's own refusals have a status below 500, or ask for a delay.
    const isRefusal = status < 500 || problem.retry_after_ms > 0;
    if (problem.outcome || isRefusal) return problemError(problem, "not-executed");
  }
  const retryAfter = Number(response.header("retry-after")) * 1000 || undefined;
  return new CallError(`HTTP ${status}: ${text.slice(0, 200)}`, "unknown", { status, retryAfter });
}

/** Yields the complete lines of a body. */
export async function* lines(response: HttpResponse): AsyncGenerator<string> {
  let rest = "";
  for await (const part of response.parts()) {
    const complete = part.split("\n");
    complete[0] = rest + complete[0];
    rest = complete.pop()!;
    if (rest.length > maxLine) throw new Error("a line of the response is too long");
    yield* complete;
  }
}

/** Percent-encodes text. It refuses lone surrogates by name. */
export function percentEncode(text: string, name: string): string {
  quote(text, name);
  return encodeURIComponent(text);
}

/** Encodes text as JSON. It refuses other types and lone surrogates by name. */
export function quote(text: string, name: string): string {
  if (typeof text !== "string") throw new TypeError(`${name}: want a string`);
  return stringify(text, name);
}
