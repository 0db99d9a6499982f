import { problemError } from "./failures.js";

/** As many as one entity lets wait, so a burst on a hot key is not rejected. */
const maxCalls = 1000;
/** A node allows a user 32 HTTP connections, so this many calls fill about three nodes. */
const maxUserCalls = 100;
const maxWaits = 4096;
/** Beyond `minRoom` calls, a queue may grow only for its first `burstTime` milliseconds. */
const minRoom = 10_000;
const burstTime = 5000;

/** A call may be sent once it is `ready`, or at once without that. Always call `done`. */
export interface Turn {
  ready?: Promise<unknown>;
  done(): void;
}

interface Window {
  inFlight: number;
  waiting: Set<() => void>;
  /** Yields each of `waiting` once. A new iterator would have to skip the deleted ones again. */
  oldest?: Iterator<() => void>;
  /** When a call first left the queue, and its greatest length by `burstTime` after that. */
  movedAt?: number;
  peak: number;
}

/**
 * Limits the calls in flight, so that a burst waits in the client, where a node would reject it.
 * Each method and each user have their own windows, so a slow method or a throttled user blocks no
 * other.
 *
 * Invariant: calls wait only while their window is full, and a window exists only while it is in use.
 */
export class Windows {
  #windows = new Map<string, Window>();

  /** `user` is empty unless a server calls for an end user. */
  enter(method: string, awaitsRun: boolean, user: string): Turn {
    const name = user || awaitsRun ? `${method} ${awaitsRun} ${user}` : method;
    const calls = user ? maxUserCalls : maxCalls;
    const window: Window = this.#windows.get(name) ?? { inFlight: 0, waiting: new Set(), peak: 0 };
    if (window.inFlight === 0) this.#windows.set(name, window);
    if (window.inFlight < (awaitsRun ? maxWaits : calls)) {
      window.inFlight++;
      return { done: () => this.#leave(name, window) };
    }
    checkRoom(window, method);
    let admit!: () => void;
    const ready = new Promise<void>((resolve) => {
      admit = resolve;
    });
    window.waiting.add(admit);
    const done = () => {
      if (!window.waiting.delete(admit)) this.#leave(name, window);
    };
    return { ready, done };
  }

  #leave(name: string, window: Window) {
    if (window.waiting.size > 0) {
      window.oldest ??= window.waiting.values();
      const admit = window.oldest.next().value;
      window.movedAt ??= performance.now();
      window.waiting.delete(admit);
      admit();
    } else if (--window.inFlight === 0) {
      this.#windows.delete(name);
    }
  }
}

/** Throws if calls keep arriving faster than they complete. */
function checkRoom(window: Window, method: string) {
  const { size } = window.waiting;
  if (size === 0) {
    window.movedAt = undefined;
    window.peak = 0;
  }
  if (window.movedAt === undefined || performance.now() - window.movedAt < burstTime) {
    window.peak = Math.max(window.peak, size + 1);
  } else if (size >= Math.max(window.peak, minRoom)) {
    throw problemError(
      {
        status: 429,
        code: "ResourceExhausted",
        detail: `${size} calls of ${method} already wait in this client`,
      },
      "not-executed",
    );
  }
}
