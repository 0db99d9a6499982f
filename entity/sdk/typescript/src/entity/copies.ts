import { EffectError, markPermanent } from "../common/errors.js";

/** The value of a row as a read has returned it, and its JSON at that time. */
interface Copy {
  value: object;
  original: string;
}

/** The rows that a method has read. It finds one that was changed, but not stored. */
export class Copies {
  #byCollection = new Map<string, Map<string | number, Copy[]>>();
  #written = new WeakSet<object>();

  add(collection: string, key: string | number, value: unknown) {
    if (typeof value !== "object" || value === null) return;
    const rows = this.#byCollection.get(collection) ?? new Map<string | number, Copy[]>();
    this.#byCollection.set(collection, rows);
    const copies = rows.get(key) ?? [];
    copies.push({ value, original: textOf(value) });
    rows.set(key, copies);
  }

  /** Notes that a value is written, perhaps to another row than the one that it is from. */
  noteValue(value: unknown) {
    if (typeof value === "object" && value !== null) this.#written.add(value);
  }

  /** Notes that a row is replaced or deleted, or without a key, that any may be. */
  noteRow(collection: string, key?: string) {
    if (key === undefined) this.#byCollection.delete(collection);
    else this.#byCollection.get(collection)?.delete(key);
  }

  check() {
    const isLost = ({ value, original }: Copy) =>
      !this.#written.has(value) && textOf(value) !== original;
    for (const [collection, rows] of this.#byCollection) {
      for (const [key, copies] of rows) {
        if (!copies.some(isLost)) continue;
        const reason = `the row ${JSON.stringify(key)} was changed, but not stored`;
        throw markPermanent(new EffectError(`${collection}: ${reason}; set it, or change a copy`));
      }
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
