/**
 * Serves entities and workflows to a node.
 *
 * @module meshnode/node
 */

import { readFileSync } from "node:fs";
import { connect, type NetConnectOpts } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import { App } from "./app/app.js";
import { Connection, helloOf } from "./app/connection.js";
import type { Interceptor } from "./app/interceptors.js";
import { register } from "./app/process.js";
import { rejectOptions } from "./common/options.js";
import type { Entity } from "./types/entity.js";

export type { CallInfo, Interceptor } from "./app/interceptors.js";

const fatalReasons = ["wrong-secret", "unsupported-protocol", "invalid-hello"];
const minBackoff = 50; // milliseconds
const maxBackoff = 1000;

/** The options of `serve`. A node sets the socket and the secret for the command that it starts. */
export interface ServeOptions {
  /**
   * The path of a Unix socket, or a loopback address such as "127.0.0.1:7190". The default is
   * $MESHNODE_APP_SOCKET.
   */
  socket?: string;
  /** The secret, or "@" and its file. The default is $MESHNODE_APP_SECRET. */
  secret?: string;
  /** Run around each handler and step. The first is the outermost. */
  interceptors?: readonly Interceptor[];
}

/** Entities that are being served. */
export interface Server {
  /**
   * Resolves after a drain. It rejects if the node refuses a reconnection for good, which fails the
   * process unless you catch it.
   */
  readonly closed: Promise<void>;
  /** Takes no more calls, and waits for those in flight. */
  close(): Promise<void>;
}

/**
 * Connects to the node, and resolves once that has accepted the entities. It waits for an absent
 * node, and reconnects. On SIGTERM, it completes the calls in flight, and then exits the process
 * unless other code listens for that signal.
 *
 * Each call, step and run starts in a fresh copy of the async context in which you call `serve`.
 */
export async function serve(
  entities: Entity | Entity[],
  options: ServeOptions = {},
): Promise<Server> {
  const {
    socket = process.env.MESHNODE_APP_SOCKET,
    secret = process.env.MESHNODE_APP_SECRET,
    interceptors,
    ...unknown
  } = options;
  if ("kind" in options) {
    throw new TypeError("serve: pass several kinds and workflows as an array: serve([a, b])");
  }
  rejectOptions("serve", unknown);
  if (!socket || !secret) {
    const name = socket ? "MESHNODE_APP_SECRET" : "MESHNODE_APP_SOCKET";
    throw new Error(
      `${name} is not set: start this app with \`meshnode dev --app-command\` or ` +
        "`meshnode run --`, or set it for both the node and the app. " +
        "The node must be the full build; see `meshnode version`",
    );
  }
  const app = new App(entities, interceptors);
  const worker = Number(process.env.MESHNODE_APP_WORKER) || undefined;
  const text = secret.startsWith("@") ? readText(secret.slice(1)) : secret;
  const dialer = new Dialer(app, socket, helloOf(app, text, worker));
  await new Promise<void>((resolve, reject) => dialer.start(resolve).then(resolve, reject));
  const closed = dialer.stopped.then(); // a promise without a handler yet
  return { closed, close: () => dialer.drain().then(() => closed) };
}

/** Keeps at most one connection to the node, and opens none after `drain`. */
class Dialer {
  stopped!: Promise<void>;
  #connection?: Connection;
  #welcomed = false; // by the current connection
  #draining = new AbortController();

  constructor(
    private readonly app: App,
    private readonly address: string,
    private readonly hello: string,
  ) {}

  start(onWelcome: () => void): Promise<void> {
    const unregister = register(() => this.drain());
    this.stopped = this.#redial(onWelcome).finally(unregister);
    return this.stopped;
  }

  drain(): Promise<void> {
    if (!this.#welcomed) {
      this.#connection?.close({});
    } else if (!this.#draining.signal.aborted) {
      this.#connection!.write(`{"drain":true}\n`);
    }
    this.#draining.abort();
    return this.stopped;
  }

  async #redial(onWelcome: () => void) {
    const { signal } = this.#draining;
    let logged = ""; // the last failure, which is not repeated
    for (let wait = minBackoff; !signal.aborted; wait = Math.min(2 * wait, maxBackoff)) {
      this.#connection = new Connection(this.app, connect(endpoint(this.address)), () => {
        if (logged) console.error(`meshnode: connected to the node at ${this.address}`);
        this.#welcomed = true;
        logged = "";
        wait = minBackoff;
        onWelcome();
      });
      this.#connection.write(`${this.hello}\n`);
      const { reason = "", detail } = await this.#connection.closed;
      this.#welcomed = false;
      if (reason === "drained" || signal.aborted) return;
      const failure = [reason, detail].filter(Boolean).join(": ");
      if (fatalReasons.includes(reason)) {
        throw new Error(`the node at ${this.address} has refused this app: ${failure}`);
      }
      if (failure !== logged) {
        console.error(`meshnode: waiting for the node at ${this.address}: ${failure}`);
      }
      logged = failure;
      await sleep(wait, undefined, { signal }).catch(() => {}); // rejects on drain
    }
  }
}

function endpoint(address: string): NetConnectOpts {
  if (address.includes("/")) return { path: address };
  const [, host, port] = /^\[?(.+?)\]?:(\d+)$/.exec(address) ?? [];
  if (!port) {
    throw new TypeError(
      `socket ${address}: want a path with a "/", or an address such as 127.0.0.1:7190`,
    );
  }
  return { host, port: Number(port), noDelay: true };
}

/** Honours a byte order mark, as the node does for the same file. */
function readText(path: string): string {
  const data = readFileSync(path);
  const utf16: Record<string, string> = { fffe: "utf-16le", feff: "utf-16be" };
  return new TextDecoder(utf16[data.toString("hex", 0, 2)] ?? "utf-8").decode(data);
}
