import { clearInterval, setInterval } from "../common/timers.js";

const maxEntries = 1000;
const maxSize = 64 << 20; // characters of JSON
const maxIdle = 300_000; // milliseconds

/**
 * The values of `ctx.cache` on one connection. Invariant: entries are in the order of their last
 * use, and #size is the sum of their sizes.
 */
export class Cache {
  #entries = new Map<string, { id: number; value: unknown; size: number; used: number }>();
  #size = 0;
  #sweep = setInterval(() => this.#evict(), maxIdle / 10).unref();

  /** Removes an entity's value, and returns it if the call with this id has left it. */
  take(kind: string, key: string, id: number | undefined): unknown {
    if (this.#entries.size === 0) return undefined;
    const entry = this.#remove(`${kind}\n${key}`);
    return entry?.id === id ? entry?.value : undefined;
  }

  /** A value cannot be measured, so size is that of the state from which it is derived. */
  put(kind: string, key: string, id: number, value: unknown, size: number) {
    const name = `${kind}\n${key}`;
    this.#remove(name);
    this.#entries.set(name, { id, value, size, used: Date.now() });
    this.#size += size;
    this.#evict();
  }

  close() {
    clearInterval(this.#sweep);
    this.#entries.clear();
    this.#size = 0;
  }

  #remove(name: string) {
    const entry = this.#entries.get(name);
    this.#entries.delete(name);
    this.#size -= entry?.size ?? 0;
    return entry;
  }

  #evict() {
    for (const [name, { used }] of this.#entries) {
      const fits = this.#entries.size <= maxEntries && this.#size <= maxSize;
      if (fits && Date.now() - used < maxIdle) return;
      this.#remove(name);
    }
  }
}
