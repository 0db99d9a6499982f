const maxEntries = 1000;
const maxIdle = 300_000; // milliseconds

/**
 * The values of `ctx.cache` on one connection. Invariant: entries are in the order of their last
 * use.
 */
export class Cache {
  #entries = new Map<string, { id: number; value: unknown; used: number }>();
  #sweep = setInterval(() => this.#evict(), maxIdle / 10).unref();

  /** Removes an entity's value, and returns it if the call with this id has left it. */
  take(kind: string, key: string, id: number | undefined): unknown {
    if (this.#entries.size === 0) return undefined;
    const name = `${kind}\n${key}`;
    const entry = this.#entries.get(name);
    this.#entries.delete(name);
    return entry?.id === id ? entry?.value : undefined;
  }

  put(kind: string, key: string, id: number, value: unknown) {
    this.#entries.set(`${kind}\n${key}`, { id, value, used: Date.now() });
    this.#evict();
  }

  close() {
    clearInterval(this.#sweep);
    this.#entries.clear();
  }

  #evict() {
    for (const [name, { used }] of this.#entries) {
      if (this.#entries.size <= maxEntries && Date.now() - used < maxIdle) return;
      this.#entries.delete(name);
    }
  }
}
