// How clients reach the nodes of harnesses.
import { AsyncLocalStorage } from "node:async_hooks";
import { CallError } from "../common/errors.js";
import { type Endpoint, shared } from "../common/shared.js";

const { fetch } = globalThis; // before a test mocks it
const current = new AsyncLocalStorage<Endpoint>();

/** Those of the harnesses that are running. */
export const open = new Set<Endpoint>();

/** Returns an endpoint without an address. `failure` returns why its node is gone, if it is. */
export function endpointOf(failure: () => Error | undefined): Endpoint {
  shared.harness ??= currentEndpoint;
  return {
    address: "",
    async fetch(url, options) {
      try {
        if (!failure()) return await fetch(url, { ...options, signal: untimed(options?.signal) });
      } catch (error) {
        if (!failure()) throw error;
      }
      throw new CallError(failure()!.message, "unknown", { status: 499, code: "Canceled" });
    },
  };
}

/** Runs `task` as a part of that harness, so that the clients of its handlers find it. */
export function within<T>(endpoint: Endpoint, task: () => T): T {
  return current.run(endpoint, task);
}

/** A client without addresses must not reach `meshnode dev`, or the node of another test. */
function currentEndpoint(): Endpoint | undefined {
  if (open.size === 0 && process.env.MESHNODE_HTTP) return undefined;
  const [only] = open.size === 1 ? open : [];
  const endpoint = current.getStore() ?? only;
  if (endpoint) return endpoint;
  throw new CallError(
    `this client has no addresses, and ${open.size} harnesses are open; ` +
      "use the harness as the client, or pass its addresses",
    "not-executed",
    { status: 400, code: "InvalidArgument" },
  );
}

/** Leaves timeouts to the node, whose clock stops at a breakpoint. */
function untimed(signal?: AbortSignal | null): AbortSignal {
  const controller = new AbortController();
  const forward = () => {
    if (signal?.aborted && signal.reason?.name !== "TimeoutError") controller.abort(signal.reason);
  };
  signal?.addEventListener("abort", forward);
  forward();
  return controller.signal;
}
