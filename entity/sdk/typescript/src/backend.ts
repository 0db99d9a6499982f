// The entry for Node.js, Bun and Deno. It gives clients a WebSocket that can let the process exit,
// and HTTP at a fraction of the cost of `fetch`.
import { AsyncResource } from "node:async_hooks";
import { request as plainRequest } from "node:http";
import { request as secureRequest } from "node:https";
import { type Fetch, transports } from "./client/http.js";

export * from "./index.js";

/** Uses the global agents, which keep connections open, and which the process may have configured. */
const fetch: Fetch = (url, { method, headers, body }, watchdog) =>
  new Promise((resolve, reject) => {
    watchdog.throwIfAborted();
    const start = url.startsWith("https:") ? secureRequest : plainRequest;
    const request = start(url, { method, headers });
    const reasonFor = (cause: unknown) => (watchdog.aborted ? watchdog.reason : cause);
    watchdog.onAbort = () => {
      reject(watchdog.reason);
      request.destroy();
    };
    request.on("error", reject);
    request.on("response", (response) => {
      response.setEncoding("utf8");
      resolve({
        status: response.statusCode!,
        header: (name) => response.headers[name] as string | undefined,
        text: () =>
          new Promise((resolve, reject) => {
            let text = "";
            response.on("data", (part) => {
              text += part;
            });
            response.on("end", () => resolve(text));
            response.on("error", (cause) => reject(reasonFor(cause)));
          }),
        async *parts() {
          try {
            yield* response;
          } catch (cause) {
            throw reasonFor(cause);
          }
        },
      });
    });
    request.end(body && Buffer.from(body)); // with a string, the headers would take its encoding
  });

transports.backend ??= {
  fetch,
  cpuTime: () => (process.cpuUsage?.().user ?? 0) / 1000,
  bind(f) {
    const context = new AsyncResource("meshnode");
    return () => context.runInAsyncScope(f);
  },
  async connect(url, headers) {
    // Bundlers replace the optional native addon of ws by an empty module, which it would call.
    process.env.WS_NO_BUFFER_UTIL ??= "1";
    // A process that only serves entities never loads it.
    const { WebSocket } = await import("ws");
    return new WebSocket(url, { perMessageDeflate: false, headers });
  },
};
