import type { Socket } from "node:net";
import { EntityError } from "../common/errors.js";
import { parse } from "../common/json.js";
import { shared } from "../common/shared.js";
import type { Result } from "../entity/host.js";
import { Run } from "../entity/run.js";
import { Instances } from "../workflow/instances.js";
import type { App } from "./app.js";
import { Cache } from "./cache.js";
import { Call, canceled, type Output } from "./call.js";
import { watchRejections } from "./process.js";

const maxLine = 64 << 20;
const largeLine = 64 << 10;
const newline = 10;

/** Why a connection has closed. Only the node gives a reason. */
export interface Closure {
  reason?: string;
  detail?: string;
}

/**
 * One connection to the node, as docs/reference/app-connection.md specifies it.
 *
 * Invariant: each unfinished call is in either #calls or #deferred.
 */
export class Connection implements Output {
  readonly closed: Promise<Closure>;
  #closure?: Closure;
  #calls = new Map<number, Call>();
  #deferred = new Map<number, Buffer[]>(); // the lines of large calls that have not started
  #cache = new Cache();
  #instances = new Instances();
  #partial: Buffer[] = []; // of the line that is being received
  #partialBytes = 0;
  #output = "";
  #scheduled = false;

  constructor(
    private readonly app: App,
    private readonly socket: Socket,
    private readonly onWelcome: () => void,
  ) {
    socket.on("data", (data: Buffer) => this.#guard(() => this.#read(data)));
    socket.on("error", (error) => this.close({ detail: error.message || String(error) }));
    socket.on("end", () => this.close({ detail: "the node has closed the connection" }));
    this.closed = new Promise((resolve) => socket.on("close", () => resolve(this.#closure!)));
  }

  /** Sends a line at the end of this turn of the event loop. */
  write(line: string) {
    if (this.#closure) return;
    this.#output += line;
    this.#schedule();
  }

  forget(id: number) {
    this.#calls.delete(id);
  }

  /** Closes the socket, and cancels all calls. */
  close(closure: Closure) {
    this.#closure ??= closure;
    this.socket.destroy();
    this.#deferred.clear();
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
  }

  #completeLine() {
    const parts = this.#partial;
    const largeCall =
      this.#partialBytes > largeLine &&
      /^\{"id":(\d+),"call":/.exec(Buffer.concat(parts, 40).toString());
    this.#partial = [];
    this.#partialBytes = 0;
    if (!largeCall) return this.#receive(Buffer.concat(parts).toString());
    this.#deferred.set(Number(largeCall[1]), parts);
    this.#schedule();
  }

  #receive(line: string) {
    const message = parse(line);
    if (message.call) {
      this.#start(new Call(this, message.id, message.call, line));
    } else if (message.seq) {
      this.#calls.get(message.id)?.answer(message);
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
    try {
      if (typeof key !== "string" || !Number.isInteger(schema) || schema < 0) {
        throw new EntityError(400, "the line is not a call to an entity");
      }
      const workflow = this.app.workflowOf(method);
      if (workflow) return this.#instances.serve(workflow, call);
      const route = this.app.route(method);
      if (route.handler.participants) watchRejections();
      const cached = route.handler.query
        ? undefined
        : this.#cache.take(route.entity.kind, key, envelope.cache);
      const run = new Run(this.app, route, envelope, call, cached);
      call.run = run;
      const succeed = ({ text, cache }: Result) => {
        if (cache === undefined || call.finished) return call.finish(`"done":${text}`);
        this.#cache.put(route.entity.kind, key, id, cache);
        call.finish(`"cache":true,"done":${text}`);
      };
      shared.current!.run(run, () => run.execute()).then(succeed, (error) => call.fail(error));
    } catch (error) {
      call.fail(error);
    }
  }

  #cancel(id: number) {
    const call = this.#calls.get(id);
    if (call) {
      // The signal's listeners belong to the handler.
      shared.current!.run(call.run!, () => call.cancel());
    } else if (this.#deferred.delete(id)) {
      this.write(`{"id":${id},${canceled}}\n`);
    }
  }

  #schedule() {
    if (this.#scheduled) return;
    this.#scheduled = true;
    setImmediate(() => this.#endTurn());
  }

  /**
   * Sends this turn's lines, and only then starts one large call, so that small calls wait for at
   * most one.
   */
  #endTurn() {
    this.#scheduled = false;
    this.#flush();
    const [next] = this.#deferred;
    if (!next) return;
    const [id, parts] = next;
    this.#deferred.delete(id);
    this.#schedule();
    this.#guard(() => this.#receive(Buffer.concat(parts).toString()));
  }

  #flush() {
    if (this.#output && !this.#closure) this.socket.write(this.#output);
    this.#output = "";
  }
}
