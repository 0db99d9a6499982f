import { stringify } from "../common/json.js";
import { type Scope, shared } from "../common/shared.js";
import type { Attempt } from "../types/workflow.js";

/**
 * The argument and the scope of a step's function. Invariant: it emits nothing once it has ended.
 */
export class StepAttempt implements Attempt, Scope {
  readonly returned = true;
  readonly emit: Attempt["emit"];
  ended = false;
  invalid?: string; // replaces the outcome, even if the step has caught the error
  #abort?: AbortController; // created on first use, because it is expensive

  constructor(
    readonly id: string,
    readonly attempt: number,
    push: (event: string) => Promise<void>,
    readonly metadata: Attempt["metadata"] = {},
  ) {
    this.emit = (event, audience?: unknown) => {
      // Ignoring an audience would disclose the event. The index that `map` passes is harmless.
      if (audience && typeof audience === "object") {
        throw new TypeError(
          "a step's emit takes no audience; use run.call with a method that publishes the event",
        );
      }
      return this.ended ? Promise.resolve() : push(stringify(event, "event"));
    };
  }

  get signal() {
    this.#abort ??= new AbortController();
    return this.#abort.signal;
  }

  /** Tells the step to stop. Its outcome still counts. */
  interrupt(reason?: Error) {
    this.#abort ??= new AbortController();
    shared.current!.run(this, () => this.#abort!.abort(reason)); // the listeners are the step's
  }

  cancel() {
    this.ended = true;
    this.interrupt();
  }

  absorb(error: unknown, isRejection: boolean) {
    if (isRejection) {
      console.error("meshnode: a step has not awaited a promise that failed:", error);
    }
    return isRejection;
  }
}
