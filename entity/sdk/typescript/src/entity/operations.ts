import { EffectError } from "../common/errors.js";

// Taken now, before a test installs fake timers.
const afterTurn = globalThis.setImmediate ?? setTimeout;
const afterMicrotasks = globalThis.process?.nextTick ?? afterTurn;

/**
 * A "read" exists only for its reply. A "write" applies even if nothing awaits it, and the node
 * fails the call if it cannot. A "call" is a write whose failure the handler may catch.
 */
export type OperationType = "read" | "write" | "call";

/** A promise that knows how it is used: `await` calls the `then` of a subclass. */
class Reply extends Promise<any> {
  static override get [Symbol.species]() {
    return Promise;
  }

  observed = false;
  continued = false; // some code runs after its success

  // biome-ignore lint/suspicious/noThenProperty: it is a promise
  override then(onFulfilled?: any, onRejected?: any): Promise<any> {
    this.observed = true;
    if (onFulfilled) this.continued = true;
    return super.then(onFulfilled, onRejected);
  }
}

interface Operation {
  name: string;
  type: OperationType;
  answer: Promise<unknown>;
}

/** Resolves once the tasks that wait only for settled promises have run. */
export function microtasksDone(): Promise<void> {
  return new Promise((resolve) => Promise.resolve(resolve).then(afterMicrotasks));
}

/**
 * The asynchronous operations of one handler.
 *
 * Invariant: the handler gets a failure only while no other operation is in flight. So a
 * `Promise.all` that fails leaves nothing pending, whichever of its operations has failed. Likewise,
 * it gets the replies of overlapping calls together, because a task may throw on seeing one.
 */
export class Operations {
  #pending = new Map<Reply, Operation>(); // the handler does not have their outcomes yet
  #held: (() => void)[] = []; // each delivers the failure of a pending operation
  #callsInFlight = 0;
  #heldReplies: (() => void)[] = []; // each delivers the reply of a pending call
  #failedCalls = new Map<Reply, unknown>();
  // Whether `settle` takes a turn of the event loop, which can delay it behind other handlers.
  #needsTurn: boolean;

  constructor(hasParticipants = false) {
    this.#needsTurn = hasParticipants;
  }

  /** Takes an operation's answer, and returns the handler's promise for it. */
  add(name: string, type: OperationType, answer: Promise<unknown>): Promise<any> {
    const reply: Reply = new Reply((resolve, reject) => {
      const succeed = (value: unknown) => {
        this.#pending.delete(reply);
        resolve(value);
        this.#releaseFailures();
      };
      const fail = (error: unknown) => {
        this.#needsTurn = true;
        if (type === "call") this.#failedCalls.set(reply, error);
        Promise.prototype.then.call(reply, undefined, () => {}); // the handler may await it later
        this.#held.push(() => {
          this.#pending.delete(reply);
          reject(error);
        });
        this.#releaseFailures();
      };
      // The extra step keeps an immediate answer pending until an async handler's return is seen.
      (type === "call" ? this.#withOtherCalls(answer) : answer.then()).then(succeed, fail);
    });
    this.#pending.set(reply, { name, type, answer });
    return reply;
  }

  /**
   * Call it when the handler returns. It throws if a commit could miss a part of the handler's
   * work, or if a call has failed and the handler cannot have handled that.
   */
  async settle(handler: string, wroteRows: boolean) {
    this.#needsTurn ||= wroteRows;
    const left = new Map(this.#pending);
    const calls = [];
    for (const { name, type, answer } of left.values()) {
      if (type === "read") throw pendingError(handler, name);
      if (type === "call") calls.push(answer);
    }
    if (calls.length > 0) await Promise.allSettled(calls);
    // Lets an abandoned task go on, or fail the run with its unhandled rejection.
    await (this.#needsTurn ? new Promise((resolve) => afterTurn(resolve)) : microtasksDone());
    for (const [reply, error] of this.#failedCalls) {
      if (!reply.observed || left.has(reply)) throw error;
    }
    for (const [reply, { name }] of left) {
      if (reply.continued) throw pendingError(handler, name);
    }
  }

  /** Delays a call's answer until no call is in flight. */
  #withOtherCalls(answer: Promise<unknown>): Promise<unknown> {
    this.#callsInFlight++;
    return new Promise((resolve) => {
      const hold = () => {
        this.#heldReplies.push(() => resolve(answer));
        this.#callsInFlight--;
        if (this.#callsInFlight > 0) return;
        for (const deliver of this.#heldReplies.splice(0)) deliver();
      };
      answer.then(hold, hold);
    });
  }

  get #onlyFailuresArePending(): boolean {
    return this.#held.length > 0 && this.#held.length === this.#pending.size;
  }

  #releaseFailures() {
    if (!this.#onlyFailuresArePending) return;
    // The tasks that have just got a reply may start further operations first.
    afterTurn(() => {
      if (!this.#onlyFailuresArePending) return;
      for (const deliver of this.#held.splice(0)) deliver();
    });
  }
}

/** Returns the error of a handler that has not waited for an operation. */
export function pendingError(handler: string, operation: string): EffectError {
  return new EffectError(
    `the handler of ${handler} returned while ${operation} was pending, so the call has no ` +
      "effect; await all of its work, for example with Promise.all and map instead of forEach",
  );
}
