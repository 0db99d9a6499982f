import { EffectError, markPermanent } from "../common/errors.js";

/** The value of a row as a read has returned it, and the JSON that is stored. */
interface Copy {
  collection: string;
  key: string | number;
  value: object;
  stored: string;
}

/** The rows that a method has read. It finds one that was changed, but not stored. */
export class Copies {
  #byValue = new Map<unknown, Copy>();
  #byCollection = new Map<string, Map<string | number, Copy[]>>();

  add(collection: string, key: string | number, value: unknown) {
    if (typeof value !== "object" || value === null) return;
    const copy = { collection, key, value, stored: textOf(value) };
    this.#byValue.set(value, copy);
    const rows = this.#byCollection.get(collection) ?? new Map<string | number, Copy[]>();
    this.#byCollection.set(collection, rows);
    const copies = rows.get(key) ?? [];
    copies.push(copy);
    rows.set(key, copies);
  }

  has(value: unknown): boolean {
    return this.#byValue.has(value);
  }

  /** Forgets the copies of a row that is replaced or deleted, or without a key, of all rows. */
  forgetRow(collection: string, key?: string) {
    const rows = this.#byCollection.get(collection);
    if (!rows) return;
    for (const row of key === undefined ? [...rows.keys()] : [key]) {
      for (const copy of rows.get(row) ?? []) {
        if (this.#byValue.get(copy.value) === copy) this.#byValue.delete(copy.value);
      }
      rows.delete(row);
    }
  }

  check() {
    for (const { collection, key, value, stored } of this.#byValue.values()) {
      if (textOf(value) === stored) continue;
      const reason = `the row ${JSON.stringify(key)} was changed, but not stored`;
      throw markPermanent(new EffectError(`${collection}: ${reason}; set it, or change a copy`));
    }
  }
}

/** Unlike stringify, it checks nothing, and so is fast. */
function textOf(value: object): string {
  try {
    return JSON.stringify(value);
  } catch {
    return JSON.stringify(value, (_, member) =>
      typeof member === "bigint" ? `${member}n` : member,
    );
  }
}
