// The client's side of /v1/connect. It makes single attempts; Client decides what to repeat.
import { CallError } from "../common/errors.js";
import { parse, randomToken } from "../common/json.js";
import { renewalDelay, type Token } from "./token.js";
import { failure, problemError, unsent } from "./transport.js";

/** The class WebSocket of a browser, of Node.js or of the package ws. */
export type SocketConstructor = new (url: string) => { send(text: string): void; close(): void };

const maxUnread = 8 << 20; // characters per operation
const maxBatch = 64 << 10;
const maxUnavailable = 20_000; // longer than a failover, during which every node answers 503
// Silence is counted in ticks and not by the clock, so a throttled or suspended tab gets to read
// its pong.
const tick = 1000; // milliseconds
const pingTicks = 5;
const silentTicks = 10;

/** Encodes a call with the parameters that HTTP has in headers. `request` is JSON already. */
export function callLine(call: object, headers: Headers, request: string | undefined): string {
  const params: Record<string, string> = {};
  headers.forEach((value, name) => {
    if (/^(mesh|idempotency)-/.test(name)) params[name.replace("mesh-", "")] = value;
  });
  const line = JSON.stringify({ ...call, params });
  return request ? `${line.slice(0, -1)},"request":${request}}` : line;
}

/**
 * One attempt of a call or subscription. It yields the node's lines in order and without holes, and
 * then throws. Always close it.
 */
export class Operation {
  #unread: { line: any; size: number }[] = [];
  #size = 0;
  #error: CallError | undefined;
  #wake: (() => void) | undefined;

  constructor(
    private readonly link: Link,
    readonly id: number,
    readonly type: "call" | "subscribe",
    /** Is evaluated when the line is sent, so that its timeout or presence is current. */
    readonly body: () => string,
  ) {}

  push(line: unknown, size: number) {
    if (this.#size > maxUnread) {
      this.fail(new CallError("over 8 MiB of the stream are unread; consume it faster", "unknown"));
    }
    if (this.#error) return;
    this.#unread.push({ line, size });
    this.#size += size;
    this.#wake?.();
  }

  /** Ignores further lines. The node keeps the operation, and so its presence, until `close`. */
  fail(error: CallError) {
    this.#error ??= error;
    this.#wake?.();
  }

  setPresence(json: string) {
    this.link.update(this.id, `"presence":${json}`);
  }

  close() {
    this.link.update(this.id, `"cancel":true`);
    this.link.remove(this.id);
  }

  async *lines(signal: AbortSignal): AsyncGenerator<any, never> {
    const abort = () => {
      this.fail(this.link.errorOf(signal.reason));
      this.close();
    };
    if (signal.aborted) abort();
    signal.addEventListener("abort", abort);
    for (;;) {
      for (const { line, size } of this.#unread.splice(0)) {
        if (signal.aborted) throw this.#error;
        this.#size -= size;
        yield line;
      }
      if (this.#unread.length > 0) continue;
      if (this.#error) throw this.#error;
      await new Promise<void>((resolve) => {
        this.#wake = resolve;
      });
    }
  }
}

/**
 * One WebSocket. Operations are sent only after the node's hello, so any earlier failure has
 * executed nothing.
 */
class Link {
  /** Whether it takes no new operations, and closes after its last. */
  retired = false;
  /** The ticks since the node's hello. */
  age = 0;
  #greeted = false;
  #closed = false;
  #webSocket: WebSocket | undefined;
  #operations = new Map<number, Operation>();
  #lastId = 0;
  #batch = "";
  #token: string | undefined;
  #quietTicks = pingTicks; // the handshake stands for the first ping
  #unavailableSince: number | undefined;
  #ticker: ReturnType<typeof setInterval> | undefined;
  #timer: ReturnType<typeof setTimeout>; // connects, and later renews the token

  constructor(
    private readonly socket: Socket,
    private readonly address: string,
    delay: number,
  ) {
    this.#timer = setTimeout(() => this.#connect().catch((cause) => this.close(cause)), delay);
  }

  open(type: Operation["type"], body: () => string): Operation {
    const operation = new Operation(this, ++this.#lastId, type, body);
    this.#operations.set(operation.id, operation);
    if (this.#greeted) this.#start(operation);
    return operation;
  }

  update(id: number, member: string) {
    if (this.#greeted && this.#operations.has(id)) this.#send(`{"id":${id},${member}}`);
  }

  remove(id: number) {
    this.#operations.delete(id);
    if (this.retired && this.#operations.size === 0) this.close();
  }

  /** The node's reason for closing says nothing about an operation that it has received. */
  errorOf(cause: any): CallError {
    if (!this.#greeted) return unsent(cause, this.address);
    return failure(cause instanceof CallError ? new Error(cause.message) : cause, this.address);
  }

  close(cause: unknown = new Error("the socket has closed")) {
    if (this.#closed) return;
    this.#closed = true;
    this.retired = true;
    clearTimeout(this.#timer);
    clearInterval(this.#ticker);
    for (const operation of this.#operations.values()) operation.fail(this.errorOf(cause));
    this.#operations.clear();
    this.#webSocket?.close();
  }

  async #connect() {
    this.#token = await this.socket.token.get();
    if (this.#closed) return;
    const url = `${this.address.replace("http", "ws")}/v1/connect`;
    const webSocket = new this.socket.WebSocket(url) as WebSocket;
    this.#webSocket = webSocket;
    webSocket.onopen = () =>
      this.#send(JSON.stringify({ hello: { token: this.#token, client: this.socket.client } }));
    const onClose = () => {
      if (this.#greeted) {
        this.close();
      } else {
        this.close(new Error("cannot connect; check the address, and the node's --http-origin"));
      }
    };
    webSocket.onclose = onClose;
    webSocket.onerror = onClose;
    webSocket.onmessage = ({ data }) => {
      this.#quietTicks = 0;
      try {
        for (const text of data.split("\n")) {
          if (text && !this.#closed) this.#receive(parse(text), text.length);
        }
      } catch (cause) {
        this.close(cause);
      }
    };
    this.#ticker = setInterval(() => {
      if (this.#greeted) this.age++;
      if (++this.#quietTicks === pingTicks) this.#send(`{"ping":1}`);
      if (this.#quietTicks === silentTicks) this.close(new Error("the node does not respond"));
    }, tick);
  }

  #receive(line: any, size: number) {
    const refusal = line.error?.outcome === "answered" ? undefined : line.error?.status;
    if (refusal === 401) this.socket.token.discard(this.#token);
    if (line.id) {
      this.#operations.get(line.id)?.push(line, size);
      if ("reply" in line || line.error) this.remove(line.id);
      if (refusal === 503) {
        this.#noteUnavailable();
      } else {
        this.#unavailableSince = undefined;
      }
    } else if (line.hello) {
      this.#onHello(line.hello);
    } else if (line.move) {
      this.#retire();
    } else if (line.error) {
      this.close(problemError(line.error, "not-executed"));
    }
  }

  /** A node that is cut off from its cluster still answers pings, so only its refusals tell. */
  #noteUnavailable() {
    this.#unavailableSince ??= Date.now();
    if (Date.now() - this.#unavailableSince > maxUnavailable) this.#retire();
  }

  /** The node also answers a renewed token with a hello. */
  #onHello({ connection, expires_in }: { connection: string; expires_in?: number }) {
    this.socket.connection = connection;
    if (this.socket.token.renewable) {
      this.#renewBefore(Date.now() + (expires_in ?? Infinity) * 1000);
    }
    if (this.#greeted) return;
    this.#greeted = true;
    for (const operation of this.#operations.values()) this.#start(operation);
  }

  /** Lets the calls finish here, and makes the subscriptions reopen elsewhere. */
  #retire() {
    this.retired = true;
    for (const operation of this.#operations.values()) {
      if (operation.type === "subscribe") {
        operation.fail(this.errorOf(new Error("the node is leaving")));
      }
    }
    if (this.#operations.size === 0) this.close();
  }

  #renewBefore(expiry: number) {
    const renew = async () => {
      this.#renewBefore(expiry); // in case the function fails, or returns the same token
      this.socket.token.discard(this.#token);
      const token = await this.socket.token.get().catch(() => this.#token);
      if (!token || token === this.#token) return;
      this.#token = token;
      this.#send(JSON.stringify({ token }));
    };
    clearTimeout(this.#timer);
    this.#timer = setTimeout(renew, renewalDelay(expiry - Date.now()));
  }

  #start(operation: Operation) {
    this.update(operation.id, `"${operation.type}":${operation.body()}`);
  }

  #send(line: string) {
    if (!this.#batch) queueMicrotask(() => this.#flush());
    this.#batch += `${line}\n`;
    if (this.#batch.length > maxBatch) this.#flush();
  }

  #flush() {
    if (this.#batch && this.#webSocket?.readyState === 1) this.#webSocket.send(this.#batch);
    this.#batch = "";
  }
}

/** A client's socket across reconnects. At most one of its links takes new operations. */
export class Socket {
  readonly client = randomToken();
  connection: string | undefined;
  /** The names that are known to be queries. */
  readonly queries = new Set<string>();
  #link: Link | undefined;
  #connects = 0;
  #failures = 0;
  #lastTurns = new Map<string, Promise<unknown>>();

  constructor(
    readonly WebSocket: SocketConstructor,
    private readonly addresses: string[],
    readonly token: Token,
  ) {}

  open(type: Operation["type"], body: () => string): Operation {
    if (!this.#link || this.#link.retired) {
      this.#failures = this.#link?.age === 0 ? this.#failures + 1 : 0;
      const round = Math.floor(this.#failures / this.addresses.length);
      const delay = this.#link ? Math.min(200 * 2 ** round, 5000) * Math.random() : 0;
      this.#link = new Link(this, this.addresses[this.#connects++ % this.addresses.length]!, delay);
    }
    return this.#link.open(type, body);
  }

  /**
   * Queues a method behind the earlier ones of its entity, so that it cannot overtake their
   * retries. Always call `done`.
   */
  turn(method: string, key: string): { ready?: Promise<unknown>; done(): void } | undefined {
    if (!key || this.queries.has(method)) return undefined;
    const entity = `${method.slice(0, method.lastIndexOf("."))}/${key}`;
    const ready = this.#lastTurns.get(entity);
    let done!: () => void;
    const finished = new Promise<void>((resolve) => {
      done = resolve;
    });
    const turn: Promise<void> = Promise.all([ready, finished]).then(() => {
      if (this.#lastTurns.get(entity) === turn) this.#lastTurns.delete(entity);
    });
    this.#lastTurns.set(entity, turn);
    void ready?.then(() => {
      if (this.queries.has(method)) done();
    });
    return { ready, done };
  }

  close() {
    this.#link?.close();
  }
}
