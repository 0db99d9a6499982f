import { CallError } from "../common/errors.js";
import { shared } from "../common/shared.js";
import type { ClientOptions } from "./options.js";
import { Socket } from "./socket.js";
import { Token } from "./token.js";
import { closedError, errorOf, Monitor, type Watchdog } from "./transport.js";

const devAddress = "http://127.0.0.1:7180";

export interface HttpRequest {
  method: "GET" | "POST";
  path: string;
  body?: string;
}

/**
 * What the calls and subscriptions of one client share: the nodes, and the token and socket by
 * which it reaches them.
 *
 * Invariant: there is at least one address, and `current` is the index of one.
 */
export class Nodes {
  readonly addresses: string[];
  readonly socket: Socket | undefined;
  /** Those of the running attempts. */
  readonly watchdogs = new Set<Watchdog>();
  /** Where the next attempt over HTTP goes. */
  current = 0;
  /** How many milliseconds the store's clock is ahead. */
  clockOffset = 0;
  closed = false;
  #monitors: Monitor[] = []; // empty if there is no other address to move to
  #token: Token;
  #fetch: typeof fetch;
  #hasDefaultAddress: boolean;

  constructor(options: ClientOptions) {
    // The app's token is valid only at its own node, so other addresses do not get it.
    const env = options.addresses ? {} : (globalThis.process?.env ?? {});
    this.#token = new Token(options.token ?? env.MESHNODE_APP_TOKEN);
    this.#fetch = options.fetch ?? ((url, request) => fetch(url, request));
    this.#hasDefaultAddress = !options.addresses;
    const addresses = options.addresses ?? (env.MESHNODE_HTTP || devAddress);
    this.addresses = [addresses].flat().map(baseUrl);
    if (this.addresses.length === 0) throw new TypeError("addresses is empty");
    if (this.addresses.length > 1) {
      this.#monitors = this.addresses.map((address) => new Monitor(address, this.#fetch));
    }

    const inBrowser = "document" in globalThis || "importScripts" in globalThis;
    const { socket = inBrowser && "WebSocket" in globalThis } = options;
    if (socket === true && !globalThis.WebSocket) {
      throw new TypeError(
        "socket: this runtime has no WebSocket; pass a class, such as that of the package ws",
      );
    }
    if (socket) {
      this.socket = new Socket(socket === true ? WebSocket : socket, this.addresses, this.#token);
    }
  }

  /** Makes the address after the one at `index` the current one. */
  moveOnFrom(index: number) {
    this.current = (index + 1) % this.addresses.length;
  }

  /** Sends a request to the address at `index`. It throws a CallError for an error response. */
  async fetch(
    { method, path, body }: HttpRequest,
    headers: Headers,
    index: number,
    watchdog: Watchdog,
  ): Promise<Response> {
    let pending = this.#token.get();
    if (this.#token.renewable) pending = watchdog.before(pending, "waiting for the token");
    const token = await pending;
    if (token) headers.set("authorization", `Bearer ${token}`);
    const { signal } = watchdog.watch(this.#monitors[index]);
    const harness = this.#hasDefaultAddress ? shared.harness?.() : undefined;
    const { address, fetch } = harness ?? { address: this.addresses[index], fetch: this.#fetch };
    const response = await fetch(address + path, { method, headers, body, signal });
    this.setClock(Number(response.headers.get("mesh-store-time")));
    if (response.status === 401) this.#token.discard(token);
    if (!response.ok) throw await errorOf(response);
    return response;
  }

  /** Records the store's time, in Unix seconds, if a node has reported it. */
  setClock(storeTime: number | undefined) {
    if (storeTime) this.clockOffset = storeTime * 1000 - Date.now();
  }

  /** Reports whether a node has refused a token that the client can renew. */
  needsToken(error: unknown): boolean {
    const refused =
      error instanceof CallError && error.status === 401 && error.outcome !== "answered";
    return refused && this.#token.renewable;
  }

  close() {
    this.closed = true;
    for (const watchdog of this.watchdogs) watchdog.abort(closedError("unknown"));
    this.socket?.close();
  }
}

function baseUrl(address: string): string {
  if (!/^https?:\/\/./.test(address)) {
    throw new TypeError(`address ${address}: want a URL such as ${devAddress}`);
  }
  return new URL(address).href.replace(/\/$/, "");
}
