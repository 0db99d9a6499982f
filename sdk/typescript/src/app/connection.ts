import type { Duplex } from "node:stream";
import { EntityError } from "../common/errors.js";
import { parse } from "../common/json.js";
import { shared } from "../common/shared.js";
import { clearTimeout, setTimeout } from "../common/timers.js";
import type { Result } from "../entity/host.js";
import { Run } from "../entity/run.js";
import type { App } from "./app.js";
import { Cache } from "./cache.js";
import { Call, canceled, type Output } from "./call.js";
import { Instances } from "./instances.js";
import { watchRejections } from "./process.js";
import { type Lane, Scheduler } from "./scheduler.js";

const protocol = 2;
const maxLine = 64 << 20;
const largeLine = 64 << 10;
const newline = 10;
/** How long a started call may be silent before the node is told, in milliseconds. */
const reportDelay = 1;

/** Why a connection has closed. Only the node gives a reason. */
export interface Closure {
  reason?: string;
  detail?: string;
}

/** Returns the first line of an app's connections, without its newline. */
export function helloOf(app: App, secret: string, worker?: number): string {
  return JSON.stringify({ hello: { protocol, secret, worker, kinds: app.kinds() } });
}

/**
 * One connection to the node, as docs/reference/app-connection.md specifies it.
 *
 * Invariant: each unfinished call is in either #calls or #queued.
 */
export class Connection implements Output {
  readonly closed: Promise<Closure>;
  #closure?: Closure;
  #calls = new Map<number, Call>();
  #queued = new Set<number>(); // the calls that have not started
  #unreported: Call[] = []; // the node may not know that they have started
  #reportTimer?: ReturnType<typeof setTimeout>;
  #scheduler = new Scheduler((slow) => this.#endTurn(slow));
  #cache = new Cache();
  #instances = new Instances();
  #partial: Buffer[] = []; // of the line that is being received
  #partialBytes = 0;
  #output = "";

  constructor(
    private readonly app: App,
    private readonly socket: Duplex,
    private readonly onWelcome: () => void,
  ) {
    socket.on("data", (data: Buffer) => this.#guard(() => this.#read(data)));
    socket.on("error", (error) => this.close({ detail: error.message || String(error) }));
    socket.on("end", () => this.close({ detail: "the node has closed the connection" }));
    this.closed = new Promise((resolve) => socket.on("close", () => resolve(this.#closure!)));
  }

  /** Whether any call is unfinished. */
  get isBusy(): boolean {
    return this.#calls.size + this.#queued.size > 0;
  }

  /** Sends a line at the end of this turn of the event loop. */
  write(line: string) {
    if (this.#closure) return;
    this.#output += line;
    this.#scheduler.schedule();
  }

  forget(id: number) {
    this.#calls.delete(id);
  }

  /** Closes the socket, and cancels all calls. */
  close(closure: Closure) {
    this.#closure ??= closure;
    this.socket.destroy();
    this.#scheduler.clear();
    this.#queued.clear();
    clearTimeout(this.#reportTimer);
    this.#cache.close();
    this.#instances.close();
    for (const id of this.#calls.keys()) this.#cancel(id);
  }

  #guard(receive: () => void) {
    try {
      receive();
    } catch (error) {
      this.close({ detail: `the node has sent an invalid line: ${error}` });
    }
  }

  #read(data: Buffer) {
    for (let start = 0; start < data.length && !this.#closure; ) {
      const found = data.indexOf(newline, start);
      const end = found < 0 ? data.length : found;
      if (found >= 0 && this.#partialBytes === 0 && end - start <= largeLine) {
        this.#receive(data.toString("utf8", start, end));
      } else {
        this.#partial.push(data.subarray(start, end));
        this.#partialBytes += end - start;
        if (this.#partialBytes > maxLine) throw new RangeError("it exceeds 64 MiB");
        if (found >= 0) this.#completeLine();
      }
      start = end + 1;
    }
    this.#scheduler.run();
  }

  #completeLine() {
    const parts = this.#partial;
    const largeCall =
      this.#partialBytes > largeLine &&
      /^\{"id":(\d+),"call":/.exec(Buffer.concat(parts, 40).toString());
    this.#partial = [];
    this.#partialBytes = 0;
    if (!largeCall) return this.#receive(Buffer.concat(parts).toString());
    const id = Number(largeCall[1]);
    this.#enqueue(id, "large", undefined, () => {
      const line = Buffer.concat(parts).toString();
      return new Call(this, id, parse(line).call, line);
    });
  }

  /** Starts the call that `create` returns when it is its turn, unless it is canceled before. */
  #enqueue(id: number, lane: Lane, name: string | undefined, create: () => Call) {
    this.#queued.add(id);
    this.#scheduler.add(lane, {
      name,
      isCanceled: () => !this.#queued.has(id),
      run: () => {
        this.#queued.delete(id);
        this.#guard(() => this.#start(create()));
      },
    });
  }

  #receive(line: string) {
    const message = parse(line);
    if (message.call) {
      const { id, call } = message;
      const create = () => new Call(this, id, call, line);
      this.#enqueue(id, call.nested ? "nested" : "call", call.method, create);
    } else if (message.seq) {
      const call = this.#calls.get(message.id);
      if (!call) return;
      this.#scheduler.add("nested", {
        name: `${call.envelope.method} resumes`,
        isCanceled: () => call.finished,
        run: () => this.#guard(() => call.answer(message)),
      });
    } else if (message.cancel) {
      this.#cancel(message.id);
    } else if (message.welcome) {
      this.onWelcome();
    } else if (message.close) {
      this.close(message.close);
    } else if (message.ping) {
      this.write(`{"pong":true}\n`);
      this.#flush(); // without the pong, the node assumes that no later call has started
    }
  }

  #start(call: Call) {
    const { id, envelope } = call;
    const { method, key, schema } = envelope;
    this.#calls.set(id, call);
    this.#unreported.push(call);
    try {
      if (typeof key !== "string" || !Number.isInteger(schema) || schema < 0) {
        throw new EntityError(400, "the line is not a call to an entity");
      }
      const workflow = this.app.workflowOf(method);
      if (workflow) return this.#instances.serve(workflow, call);
      const route = this.app.route(method);
      watchRejections();
      call.route = route;
      const cached = route.handler.query
        ? undefined
        : this.#cache.take(route.entity.kind, key, envelope.cache);
      const run = new Run(this.app, route, envelope, call, cached);
      call.run = run;
      const succeed = ({ text, cache }: Result) => {
        if (cache === undefined || call.finished) return call.finish(`"done":${text}`);
        this.#cache.put(route.entity.kind, key, id, cache, Math.max(call.line.length, text.length));
        call.finish(`"cache":true,"done":${text}`);
      };
      call.returned = shared
        .current!.run(run, () => run.execute())
        .then(succeed, (error) => call.fail(error));
    } catch (error) {
      call.fail(error);
    }
  }

  #cancel(id: number) {
    const call = this.#calls.get(id);
    if (call) {
      // The signal's listeners belong to the handler.
      shared.current!.run(call.run!, () => call.cancel());
    } else if (this.#queued.delete(id)) {
      this.write(`{"id":${id},${canceled}}\n`);
    }
  }

  #endTurn(slow: boolean) {
    this.#unreported = this.#unreported.filter((call) => call.isSilent);
    if (slow) {
      this.#reportStarted();
    } else if (this.#unreported.length > 0 && !this.#closure) {
      // Most calls finish first, which saves the line.
      this.#reportTimer ??= setTimeout(() => {
        this.#reportTimer = undefined;
        this.#reportStarted();
      }, reportDelay);
    }
    this.#flush();
  }

  /** Lets the node send further calls. */
  #reportStarted() {
    const ids = this.#unreported.filter((call) => call.isSilent).map((call) => call.id);
    this.#unreported = [];
    if (ids.length > 0) this.write(`{"started":[${ids}]}\n`);
  }

  #flush() {
    if (this.#output && !this.#closure) this.socket.write(this.#output);
    this.#output = "";
  }
}
