import { problemError } from "../client/failures.js";
import {
  EffectError,
  isDeliberate,
  isError,
  isPermanent,
  problemOf,
  retryAfterOf,
} from "../common/errors.js";
import { parse, stringify } from "../common/json.js";
import type { Scope } from "../common/shared.js";
import type { Envelope, Host } from "../entity/host.js";
import { indexState, type Route } from "../entity/route.js";

// The protocol's window of unanswered requests, and the limits of the queue behind it.
const windowCount = 64;
const windowBytes = 1 << 20;
const maxQueued = 100_000;
const maxQueuedBytes = 16 << 20;

interface Request {
  type: "chunk" | "emit" | "committed" | "presence" | "query" | "call" | "rows";
  hasReply: boolean; // otherwise it resolves once it is sent
  line: string;
  bytes: number;
  resolve(reply?: any): void;
  reject(error: Error): void;
}

interface Answer {
  seq: number;
  reply?: unknown;
  error?: unknown;
  transaction?: string;
}

/** The connection, as a call needs it. */
export interface Output {
  write(line: string): void;
  forget(id: number): void;
}

/**
 * The lines of one call.
 *
 * Invariant: it writes its requests in order and within the window, then exactly one result, and no
 * request after that.
 */
export class Call implements Host {
  run?: Scope & { cancel(): void };
  /** Is set once the app has found the handler of an entity. */
  route?: Route;
  onClose?: () => void;
  /** Settles when an entity's handler has returned. Until then, it keeps its slot in the node. */
  returned?: Promise<void>;
  finished = false;
  transaction?: string;
  #requests?: Map<number, Request>; // unanswered, by seq; those after #sent are queued
  #seq = 0;
  #sent = 0;
  #sentCount = 0;
  #sentBytes = 0;
  #queuedBytes = 0;
  // Holds back the result, or an independent call that nothing awaits would never start.
  #awaitsCommit = false;
  #result?: string;
  #reportedLate = false;

  constructor(
    private readonly output: Output,
    readonly id: number,
    readonly envelope: Envelope,
    readonly line: string,
  ) {}

  /** Whether it has written no line yet. */
  get isSilent(): boolean {
    return !this.finished && this.#sent === 0;
  }

  isStored(state: string) {
    const start = this.line.length - state.length - "}}".length;
    return this.line.endsWith(`,"state":`, start) && this.line.slice(start, -2) === state;
  }

  stored() {
    return parse(this.line).call.state;
  }

  push(type: Request["type"], value: string, audience?: string) {
    return this.ask(type, audience ? `${value},"audience":${audience}` : value, false);
  }

  ask(type: Request["type"], value: string, hasReply = true): Promise<any> {
    if (this.#seq - this.#sent >= maxQueued || this.#queuedBytes >= maxQueuedBytes) {
      throw new EffectError(
        `${nameOf(type)}: too many values are waiting for the node; await each one`,
      );
    }
    const line = `{"id":${this.id},"seq":${++this.#seq},"${type}":${value}}\n`;
    const bytes = Buffer.byteLength(line);
    this.#queuedBytes += bytes;
    if (type === "committed") this.#awaitsCommit = true;
    return new Promise((resolve, reject) => {
      this.#requests ??= new Map();
      this.#requests.set(this.#seq, { type, hasReply, line, bytes, resolve, reject });
      this.#advance();
    });
  }

  /** Reports only the first late effect, because a loop or an interval would flood the logs. */
  late(error: Error) {
    if (this.#reportedLate) return;
    this.#reportedLate = true;
    const { method, key } = this.envelope;
    console.error(
      `meshnode: ${method} tried an effect for key ${JSON.stringify(key)} after it returned:`,
      error,
    );
    this.output.write(`${JSON.stringify({ late: { method, key, detail: error.message } })}\n`);
  }

  /** Handles the node's answer to a request. */
  answer({ seq, reply, error, transaction }: Answer) {
    const request = this.#requests?.get(seq);
    if (!request) return;
    this.#requests!.delete(seq);
    this.#sentCount--;
    this.#sentBytes -= request.bytes;
    if (request.type === "committed") this.#awaitsCommit = false;
    this.transaction ??= transaction;
    if (error) {
      request.reject(problemError(error, "answered"));
    } else {
      request.resolve(reply);
    }
    this.#advance();
  }

  /** Finishes the call with these members, after its queued requests. */
  finish(members: string) {
    if (this.finished) return;
    this.#result = members;
    this.#advance();
  }

  /** Finishes the call with a handler's error. */
  fail(error: unknown): void {
    if (this.finished) return;
    if (!isDeliberate(error)) {
      console.error(
        `${this.envelope.method} failed for key ${JSON.stringify(this.envelope.key)}:`,
        error,
      );
    }
    // Only jobs ask about a stored state, and only admins see their failures.
    const isForAdmin = this.envelope.schema > 0 && this.route?.handler === indexState;
    const { status, detail, data } = problemOf(error, isForAdmin);
    try {
      this.finish(problem(status, detail, data, error));
    } catch (invalidData) {
      this.fail(invalidData);
    }
  }

  cancel() {
    if (this.returned) void this.returned.then(() => this.#writeResult(canceled));
    else this.#writeResult(canceled);
    this.#close("the call is canceled");
    this.run?.cancel();
  }

  get #windowHasRoom(): boolean {
    return this.#sentCount < windowCount && this.#sentBytes < windowBytes;
  }

  #advance() {
    while (this.#sent < this.#seq && this.#windowHasRoom) {
      const request = this.#requests!.get(++this.#sent)!;
      this.#sentCount++;
      this.#sentBytes += request.bytes;
      this.#queuedBytes -= request.bytes;
      this.output.write(request.line);
      if (!request.hasReply) request.resolve();
    }
    if (this.#result && this.#sent === this.#seq && !this.#awaitsCommit) {
      this.#writeResult(this.#result);
      this.#close("the handler has returned; await all of its work first");
    }
  }

  #writeResult(members: string) {
    this.output.write(`{"id":${this.id},${members}}\n`);
  }

  #close(reason: string) {
    this.finished = true;
    this.output.forget(this.id);
    this.onClose?.();
    this.#requests?.forEach((request) => {
      if (request.hasReply) {
        request.reject(new EffectError(`${nameOf(request.type)} gets no reply: ${reason}`));
      } else {
        request.resolve();
      }
    });
  }
}

/** The result of a canceled call. */
export const canceled = `"error":{"status":499}`;

function nameOf(type: Request["type"]): string {
  if (type === "call") return "a call to a participant";
  return type === "rows" ? "ctx.map or ctx.list" : `ctx.${type}`;
}

function problem(status: number, detail: string, data: unknown, error: unknown): string {
  const dataMember = data === undefined ? "" : `,"data":${stringify(data, "data")}`;
  const delay = isError(error, "EntityError") ? retryAfterOf(error) : undefined;
  const delayMember = delay ? `,"retry_after_ms":${delay}` : "";
  const optional = dataMember + (isPermanent(error) ? `,"permanent":true` : delayMember);
  return `"error":{"status":${status},"detail":${JSON.stringify(detail)}${optional}}`;
}
