import { unref } from "../common/timers.js";
import type { Fetch } from "./http.js";
import { Watchdog } from "./watchdog.js";

const probeInterval = 750;
// A probe may take five; counting them keeps a blocked event loop from failing it.
const probeTick = 250;
const probeTicks = 5;

/**
 * Tells a frozen or cut-off node from a slow method: while requests wait, it asks whether the node
 * is alive.
 */
export class Monitor {
  #waiting = new Set<(reason: Error) => void>();
  #running = false;

  constructor(
    private readonly address: string,
    private readonly fetch: Fetch,
  ) {}

  /** Calls `abort` if the node goes silent before the result is called. */
  add(abort: (reason: Error) => void): () => void {
    this.#waiting.add(abort);
    if (!this.#running) this.#schedule();
    return () => this.#waiting.delete(abort);
  }

  #schedule() {
    this.#running = true;
    unref(setTimeout(() => void this.#probe(), probeInterval));
  }

  async #probe() {
    this.#running = this.#waiting.size > 0;
    if (!this.#running) return;
    const silent = new Watchdog(undefined, Infinity);
    let ticks = 0;
    const timer = setInterval(() => {
      if (++ticks === probeTicks) silent.abort(new Error("the node does not respond"));
    }, probeTick);
    // Any other failure is a sign of life: a draining node refuses connections, but completes its
    // calls.
    const { address, fetch } = this;
    await fetch(`${address}/livez`, { method: "GET", headers: {} }, silent)
      .then((response) => response.text())
      .catch(() => {});
    clearInterval(timer);
    // A browser has six connections to a host.
    const queued = !("process" in globalThis) && this.#waiting.size >= 6;
    if (silent.aborted && !queued) {
      for (const abort of this.#waiting) abort(silent.reason as Error);
    }
    this.#schedule();
  }
}
