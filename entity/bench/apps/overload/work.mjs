// The handlers' work, shared by the apps with and without the SDK. main.go describes it.
import { appendFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";

const log = (line) => appendFileSync(process.env.BENCH_LOG, `${line}\n`);
const neverNotified = new Int32Array(new SharedArrayBuffer(4));
const slotsFreeAt = [];

log(`start ${process.pid}`);

/** Books the earliest free slot, and returns the milliseconds until the booking ends. */
function bookSlot({ ms, slots }) {
  while (slotsFreeAt.length < slots) slotsFreeAt.push(0);
  const now = performance.now();
  const slot = slotsFreeAt.indexOf(Math.min(...slotsFreeAt));
  slotsFreeAt[slot] = Math.max(now, slotsFreeAt[slot]) + ms;
  return slotsFreeAt[slot] - now;
}

export async function perform(work) {
  if (work.logged) log("run");
  if (work.shape === "block") Atomics.wait(neverNotified, 0, 0, work.ms);
  if (work.shape === "pool") await sleep(bookSlot(work));
  if (work.shape === "sleep") await sleep(work.ms);
}

/** The concurrency of busy.Work: a number, "auto", or undefined. */
export const concurrency =
  Number(process.env.BENCH_CONCURRENCY) || process.env.BENCH_CONCURRENCY || undefined;
