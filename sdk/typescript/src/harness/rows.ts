// The harness's model of the node's collections. The cases of sdk/conformance keep the two alike.

import { CallError } from "../common/errors.js";
import { parse, stringify } from "../common/json.js";
import { isWrite, maxRows, type Row } from "../entity/collections.js";

const maxCollections = 256;
const maxBytes = 8 << 20; // of one range, and of one call's writes

type Key = string | number;
type Stored = Readonly<{ key: Key; json?: string; bytes?: string; size: number }>;

/** Invariant: the rows are sorted by key. */
interface Collection {
  readonly type: "map" | "list";
  readonly rows: Stored[];
  next: number; // the index of a list's next row
}

/**
 * The collections of an entity, as one call sees them. Invariant: it never changes the table that
 * it started from.
 */
export class Table {
  /** The first failed write, which fails the call even if the handler ignores it. */
  failure?: unknown;
  #collections: Map<string, Collection>;
  // This table's own copies, with the sizes of the rows written to them.
  #written = new Map<Collection, Map<Key, number>>();
  #count = 0;
  #size = 0;

  constructor(base?: Table) {
    this.#collections = new Map(base ? base.#collections : []);
  }

  get changed(): boolean {
    return this.#written.size > 0;
  }

  /** The bytes of the written rows. */
  get size(): number {
    return this.#size;
  }

  /** Answers the JSON text of a `rows` request. */
  async serve(text: string): Promise<any> {
    const request = parse(text);
    const type = "map" in request ? "map" : "list";
    const name = request[type];
    const collection: Collection = this.#collections.get(name) ?? { type, rows: [], next: 0 };
    try {
      if (collection.type !== type) {
        throw new CallError(
          `"${name}" is a ${collection.type}, not a ${type}; clear it, or use another name`,
          "answered",
          { status: 412, code: "FailedPrecondition" },
        );
      }
      return isWrite(request.op)
        ? this.#write(name, collection, request)
        : read(name, collection.rows, request);
    } catch (error) {
      if (isWrite(request.op)) this.failure ??= error;
      throw error;
    }
  }

  #write(
    name: string,
    original: Collection,
    { op, keep, key = original.next, value, bytes }: any,
  ): number | undefined {
    const adds = op === "set" || op === "push";
    if (!this.#collections.has(name)) {
      if (!adds) return;
      if (this.#collections.size >= maxCollections) {
        throw tooLarge(
          `no room for "${name}"; an entity has at most ${maxCollections} collections`,
        );
      }
    }
    const collection = this.#written.has(original)
      ? original
      : { ...original, rows: original.rows.slice() };
    const { rows } = collection;
    const written = this.#written.get(collection) ?? new Map<Key, number>();
    this.#written.set(collection, written);
    this.#collections.set(name, collection);
    if (op === "clear") return void this.#collections.delete(name);
    if (op === "trim") return void rows.splice(0, rows.length - keep);

    const json = value === undefined ? undefined : stringify(value);
    const size =
      (op === "push" ? 8 : Buffer.byteLength(key)) +
      Buffer.byteLength(json ?? "") +
      Buffer.byteLength(bytes ?? "", "base64");
    this.#count += written.has(key) ? 0 : 1;
    this.#size += size - (written.get(key) ?? 0);
    written.set(key, size);
    if (this.#count > maxRows || this.#size > maxBytes) {
      throw tooLarge(
        `too many writes, the last to "${name}"; ` +
          `a call may write ${maxRows} rows with 8 MiB together`,
      );
    }
    const at = search(rows, key);
    if (rows[at]?.key === key) rows.splice(at, 1);
    if (adds) rows.splice(at, 0, { key, json, bytes, size });
    if (op === "push") return collection.next++;
  }
}

function read(
  name: string,
  rows: Stored[],
  { op, key, prefix, from, to, after, limit, reverse }: any,
): Row[] | number {
  if (op === "length") return rows.length;
  if (op === "get") {
    const row = rows[search(rows, key)];
    return row && row.key === key ? [load(row)] : [];
  }
  const found = rows
    .slice(from ? search(rows, from) : 0, to || to === 0 ? search(rows, to) : undefined)
    .filter(
      (row) =>
        (!prefix || `${row.key}`.startsWith(prefix)) &&
        (!after || compare(row.key, after) === (reverse ? -1 : 1)),
    );
  const page = (reverse ? found.reverse() : found).slice(0, limit);
  if (page.length > maxRows || page.reduce((sum, row) => sum + row.size, 0) > maxBytes) {
    throw tooLarge(
      `the range of "${name}" is too large; ` +
        `want at most ${maxRows} rows with 8 MiB together, so read it in pages with a limit`,
    );
  }
  return page.map(load);
}

function load({ key, json, bytes }: Stored): Row {
  return json === undefined ? { key, bytes } : { key, value: parse(json) };
}

/** Returns the position of the first row whose key is not below this one. */
function search(rows: Stored[], key: Key): number {
  let [low, high] = [0, rows.length];
  while (low < high) {
    const middle = (low + high) >> 1;
    if (compare(rows[middle]!.key, key) < 0) {
      low = middle + 1;
    } else {
      high = middle;
    }
  }
  return low;
}

/** Orders two numbers, or two strings by their UTF-8 bytes. It returns -1, 0 or 1. */
export function compare(a: Key, b: Key): number {
  return typeof a === "number"
    ? Math.sign(a - (b as number))
    : Buffer.compare(Buffer.from(a), Buffer.from(b as string));
}

function tooLarge(message: string): CallError {
  return new CallError(message, "answered", { status: 429, code: "ResourceExhausted" });
}
