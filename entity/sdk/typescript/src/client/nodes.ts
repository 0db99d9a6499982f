import { runningHandler, shared } from "../common/shared.js";
import { closedError } from "./failures.js";
import type { Fetch, HttpRequest, HttpResponse } from "./http.js";
import { adaptFetch, errorOf, transports } from "./http.js";
import { type ClaimRules, claimRules } from "./identity.js";
import { Monitor } from "./monitor.js";
import type { Operation, Start } from "./operation.js";
import type { ClientOptions } from "./options.js";
import { Pool } from "./pool.js";
import { type Answer, Call, type Get } from "./request.js";
import { Session } from "./session.js";
import { Socket } from "./socket.js";
import {
  type Bearer,
  type Caller,
  type Callers,
  callersOf,
  ownRights,
  visitorHeaders,
} from "./token.js";
import type { Watchdog } from "./watchdog.js";

const devAddress = "http://127.0.0.1:7180";
const avoidFor = 30_000; // milliseconds for which an address that has failed gets only retries
const stayFor = 100; // milliseconds at one address, so that concurrent calls share frames
const largeReply = 256 << 10; // characters

/** The state of a client's socket, as `useConnection` returns it. */
export type ConnectionStatus = "connecting" | "connected" | "disconnected";

/**
 * What the calls and subscriptions of one client share: the nodes, and the token and sockets by
 * which it reaches them.
 *
 * Invariant: there is at least one address, and `current` is the index of one. At most one of
 * `socket` and `pool` is set.
 */
export class Nodes {
  readonly addresses: string[];
  readonly socket: Socket | undefined;
  readonly pool: Pool | undefined;
  /** Is set if the client has one user at a time, and a token function. */
  readonly session: Session | undefined;
  readonly callers: Callers;
  readonly rules: ClaimRules;
  /** Those of the running attempts. */
  readonly watchdogs = new Set<Watchdog>();
  /** Where the next attempt goes, except on a browser's socket. */
  current = 0;
  /** How many milliseconds the store's clock is ahead. */
  clockOffset = 0;
  closed = false;
  /** Counts the calls that may have written, so that a watch can tell whether it covers them. */
  completedCalls = 0;
  /** Grows whenever the token belongs to another user. */
  user = 0;
  /** Of a browser's socket. */
  status: ConnectionStatus = "connecting";
  /** Are called when `user` or `status` changes. */
  readonly listeners = new Set<() => void>();
  /** Are called when the session has another token of the same user. */
  readonly renewalListeners = new Set<(claimsChanged: boolean) => void>();
  #monitors: Monitor[] = []; // empty if there is no other address to move to
  #fetch: Fetch;
  #stayUntil: number | undefined;
  #avoidUntil: number[] = []; // by address
  #largeMethods = new Set<string>(); // whose last reply was large
  #hasDefaultAddress: boolean;

  constructor(options: ClientOptions) {
    // The app's token is valid only at its own node, so other addresses do not get it.
    const env = options.addresses ? {} : (globalThis.process?.env ?? {});
    const inBrowser = hasBrowserGlobals();
    const backend = inBrowser || options.fetch ? undefined : transports.backend;
    this.#fetch = backend?.fetch ?? adaptFetch(options.fetch ?? ((url, init) => fetch(url, init)));
    this.#hasDefaultAddress = !options.addresses;
    const addresses = options.addresses ?? (env.MESHNODE_HTTP || devAddress);
    this.addresses = [addresses].flat().map(baseUrl);
    if (this.addresses.length === 0) throw new TypeError("addresses is empty");
    if (this.addresses.length > 1) {
      this.#monitors = this.addresses.map((address) => new Monitor(address, this.#fetch));
    }

    const { socket = inBrowser && "WebSocket" in globalThis } = options;
    if (socket === true && !globalThis.WebSocket) {
      throw new TypeError(
        "socket: this runtime has no WebSocket; pass a class, such as that of the package ws",
      );
    }
    const rules = claimRules(options);
    this.rules = rules;
    const token = "token" in options ? options.token : env.MESHNODE_APP_TOKEN;
    if (typeof token === "function" && (inBrowser || socket)) {
      // A server can have a global `document` too, and must not share a token between requests.
      const session = new Session(token, inBrowser && !transports.backend, rules, {
        onSwitch: () => this.#switchUser(),
        onRenewal: (claimsChanged) => this.#renewToken(claimsChanged),
      });
      this.session = session;
      this.callers = () => session.caller();
    } else {
      this.callers =
        token || "token" in options ? callersOf(token, { rules, tokenOnly: false }) : ownRights();
    }
    if (socket) {
      this.socket = new Socket(
        socket === true ? WebSocket : socket,
        this.addresses,
        this.session,
        (open) => {
          this.status = open ? "connected" : "disconnected";
          for (const listener of this.listeners) listener();
        },
      );
    } else if (backend && options.socket === undefined) {
      this.pool = new Pool(backend.connect, this.addresses, this.#monitors);
      this.current = Math.floor(Math.random() * this.addresses.length);
    }
  }

  /** Makes the address after the one at `index` the current one. `failed` excludes overload. */
  moveOnFrom(index: number, failed: boolean) {
    if (failed) this.#avoidUntil[index] = performance.now() + avoidFor;
    this.current = (index + 1) % this.addresses.length;
  }

  /** Moves on to the next address whose socket is open, if that is due. */
  #rotate(bearer: Bearer) {
    const now = performance.now();
    this.#stayUntil ??= now + stayFor;
    if (now < this.#stayUntil) return;
    this.#stayUntil = now + stayFor;
    const { length } = this.addresses;
    for (let step = 1; step < length && !this.closed; step++) {
      const index = (this.current + step) % length;
      const avoided = now < (this.#avoidUntil[index] ?? 0);
      if (!avoided && this.pool!.link(index, "calls", bearer)) {
        this.current = index;
        return;
      }
    }
  }

  prefersSocket(call: Call): boolean {
    if (!call.fitsSocket) return false;
    // On an ordered socket, these could queue behind the calls that wait for them.
    if (this.socket) return !("durable" in call.params) && !runningHandler();
    // Over HTTP, a slow reader of chunks slows only its own handler.
    return !call.stream && !this.#largeMethods.has(call.method);
  }

  /** Waits for the token of an attempt. */
  async awaitToken(bearer: Bearer | Promise<Bearer>, watchdog: Watchdog): Promise<Bearer> {
    return bearer instanceof Promise
      ? await watchdog.before(bearer, "waiting for the token")
      : bearer;
  }

  /** Returns the ordered socket, unless the caller is that of a view. */
  socketOf(caller: Caller): Socket | undefined {
    if (!this.socket) return undefined;
    return (this.session ? caller.session : caller === this.callers()) ? this.socket : undefined;
  }

  /** Starts an operation on the socket to the address at `index`, unless it must take HTTP. */
  async open(
    start: Start,
    caller: Caller,
    index: number,
    watchdog: Watchdog,
  ): Promise<Operation | undefined> {
    const { pool } = this;
    const { allowance, bearer } = start;
    caller.checkCurrent?.();
    if (!pool || this.#harness())
      return this.socketOf(caller)?.link(bearer, index).open(start, watchdog);
    // A user's sockets count against their quota, so a call opens none.
    if (bearer.isUser && start.type === "call" && !pool.has(index, bearer)) return undefined;
    if (!bearer.isUser) this.#rotate(bearer);
    const link = pool.link(index, allowance, bearer);
    const connecting = pool.connecting(index, bearer);
    if (!connecting) return link?.open(start, watchdog);
    await watchdog.before(connecting, this.addresses[index]!);
    return pool.link(index, allowance, bearer)?.open(start, watchdog);
  }

  /** Sends a request to the address at `index`. It throws a CallError for an error response. */
  async fetch(
    path: string,
    request: HttpRequest,
    bearer: Bearer,
    index: number,
    watchdog: Watchdog,
  ): Promise<HttpResponse> {
    const { token, tokenOnly } = bearer;
    Object.assign(request.headers, visitorHeaders(bearer));
    if (tokenOnly) request.headers["token-only"] = "true";
    if (token) request.headers.authorization = `Bearer ${token}`;
    watchdog.watch(this.#monitors[index]);
    const harness = this.#harness();
    const fetch = harness ? adaptFetch(harness.fetch) : this.#fetch;
    const response = await fetch(
      (harness?.address ?? this.addresses[index]) + path,
      request,
      watchdog,
    );
    this.#setClock(Number(response.header("mesh-store-time")));
    if (response.status === 401) this.session?.discard(token);
    if (response.status >= 300) throw await errorOf(response);
    return response;
  }

  /** Records what an answer of `size` characters tells about later calls. */
  learnFrom(request: Call | Get, answer: Answer, size: number) {
    this.#setClock(answer.store_time);
    if (!(request instanceof Call)) return;
    if (answer.query) {
      this.socket?.queries.add(request.method);
    } else if ("reply" in answer) {
      this.socket?.queries.delete(request.method); // a deploy may have made it a method
    }
    if (size > largeReply) {
      this.#largeMethods.add(request.method);
    } else {
      this.#largeMethods.delete(request.method);
    }
  }

  #harness() {
    return this.#hasDefaultAddress ? shared.harness?.() : undefined;
  }

  /** Records the store's time, in Unix seconds, if a node has reported it. */
  #setClock(storeTime: number | undefined) {
    if (storeTime) this.clockOffset = storeTime * 1000 - Date.now();
  }

  /** Has the watches and subscriptions evaluated with the new token, whose roles may differ. */
  #renewToken(claimsChanged: boolean) {
    for (const listener of this.renewalListeners) listener(claimsChanged);
    if (claimsChanged) {
      this.socket?.replaceLink();
    } else {
      this.socket?.renew();
    }
  }

  /** Ends all that was started for the previous user. */
  #switchUser() {
    this.user++;
    this.socket?.close();
    this.pool?.close();
    for (const watchdog of this.watchdogs) watchdog.abort(new Error("the user has changed"));
    for (const listener of this.listeners) listener();
  }

  close() {
    this.closed = true;
    for (const watchdog of this.watchdogs) watchdog.abort(closedError("unknown"));
    this.socket?.close();
    this.pool?.close();
  }
}

/** A web worker has a `location`. Cloudflare's servers can have `importScripts` without it. */
function hasBrowserGlobals(): boolean {
  return "document" in globalThis || ("importScripts" in globalThis && "location" in globalThis);
}

function baseUrl(address: string): string {
  if (!/^https?:\/\/./.test(address)) {
    throw new TypeError(`address ${address}: want a URL such as ${devAddress}`);
  }
  return new URL(address).href.replace(/\/$/, "");
}
