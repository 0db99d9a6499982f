import { EntityError, isError } from "./errors.js";

const defer = globalThis.setImmediate ?? setTimeout; // taken now, before a test installs fake timers

/** A promise that knows whether anything has awaited it: `await` calls the `then` of a subclass. */
class Reply extends Promise<unknown> {
  awaited = false;

  override then(onFulfilled?: any, onRejected?: any): Promise<any> {
    this.awaited = true;
    return super.then(onFulfilled, onRejected);
  }
}

/**
 * The calls of one handler to its participants.
 *
 * Invariant: `settle` succeeds only if all are answered, and each failed one was awaited before the handler returned.
 */
export class ParticipantCalls {
  #pending = new Set<Promise<unknown>>();
  #failures: { reply: Reply; error: unknown; late: boolean }[] = [];
  #returned = false;

  /** Takes the node's answer, and returns the handler's promise for it. */
  add(answer: Promise<unknown>): Promise<unknown> {
    const reply = new Reply((resolve, reject) => {
      const fail = (cause: unknown) => {
        const error = isError(cause, "CallError") ? new EntityError(cause.status, cause.message, cause.data) : cause;
        this.#failures.push({ reply, error, late: this.#returned });
        Promise.prototype.then.call(reply, undefined, () => {}); // the handler may await it later
        reject(error);
      };
      this.#pending.add(answer);
      answer.finally(() => this.#pending.delete(answer)).then(resolve, fail);
    });
    return reply;
  }

  /** Waits for the calls that the handler has left behind, and throws the first error that it cannot have handled. */
  async settle() {
    this.#returned = true;
    // One turn of the event loop lets an abandoned task make its next call, or fail the run with its unhandled rejection.
    do {
      await Promise.allSettled(this.#pending);
      await new Promise((resolve) => defer(resolve));
    } while (this.#pending.size > 0);
    const ignored = this.#failures.find(({ reply, late }) => late || !reply.awaited);
    if (ignored) throw ignored.error;
  }
}
