import { url as debuggerUrl } from "node:inspector";

const now = performance.now.bind(performance); // before a test fakes it

// Times are in milliseconds.
/** A longer gap between two readings is a stall of the event loop. */
const maxGap = 50;
/** How much of a stall counts if the process has not computed during it. */
const maxIdleStall = 2000;

/**
 * Measures the time that has passed for the handlers, which moves the node's clock. A handler that
 * blocks the event loop takes time, as in production. A breakpoint takes almost none, and a
 * stopped process at most `maxIdleStall`.
 */
export class Stopwatch {
  #time = now();
  #cpu = cpuTime();

  /** Returns the milliseconds since the previous reading. */
  read(handlerHasRun: boolean): number {
    const gap = now() - this.#time;
    const computed = cpuTime() - this.#cpu;
    this.#time += gap;
    this.#cpu += computed;
    if (gap <= maxGap) return gap;
    if (!handlerHasRun || debuggerUrl()) return maxGap;
    const wasComputing = computed > gap / 4; // other processes may have shared its processor
    return wasComputing ? gap : Math.min(gap, maxIdleStall);
  }
}

function cpuTime(): number {
  const { user, system } = process.cpuUsage();
  return (user + system) / 1000;
}
