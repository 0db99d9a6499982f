import { EffectError, markPermanent } from "../common/errors.js";
import { isText, stringify } from "../common/json.js";
import type { ListRange, MapRange, RowList, RowMap } from "../types/context.js";
import type { Copies } from "./copies.js";

// The node's limits. Sizes are in bytes.
const maxName = 128;
const maxKey = 1024;
const maxValue = 1 << 20;
export const maxRows = 10_000; // of one range, and of one call's writes

/** A row, as the node sends it. */
export interface Row<K = any> {
  key: K;
  value?: unknown;
  bytes?: string;
}

/**
 * Sends the JSON text of a `rows` request. It throws if the run does not allow the operation that
 * `where` names. Without a request, it is a read of no rows.
 */
export type RowChannel = (where: string, op: string, request?: string) => Promise<any>;

/** Reports whether an operation changes its collection. */
export function isWrite(op: string): boolean {
  return op !== "get" && op !== "range" && op !== "length";
}

/**
 * Checks and encodes the operations on one collection. It holds no rows.
 *
 * Invariant: an operation has thrown or is sent when it returns, so neither a mistake nor the order
 * depends on awaiting it.
 */
class Collection {
  #where: string;
  #member: string;
  #channel: RowChannel;
  #copies?: Copies;

  constructor(type: "map" | "list", name: string, channel: RowChannel, copies?: Copies) {
    if (!name || !isText(name, maxName)) {
      throw new EffectError(`ctx.${type}: name: want 1 to ${maxName} bytes of UTF-8 without NUL`);
    }
    this.#where = `ctx.${type}(${JSON.stringify(name)})`;
    this.#member = `"${type}":${JSON.stringify(name)}`;
    this.#channel = channel;
    this.#copies = copies;
  }

  clear(): Promise<void> {
    return this.send("clear");
  }

  protected send(op: string, members: Record<string, any> = {}, row = ""): Promise<any> {
    if (isWrite(op) && op !== "push") this.#copies?.forgetRow(this.#where, members.key);
    const operation = JSON.stringify({ op, ...members }).slice(1, -1);
    const request = `{${this.#member},${operation}${row}}`;
    return this.#channel(`${this.#where}.${op}`, op, request);
  }

  protected none(): Promise<never[]> {
    return this.#channel(`${this.#where}.range`, "range");
  }

  protected one(key: string | number): Promise<any> {
    return handled(this.send("get", { key }).then(([row]: Row[]) => row && this.#decode(row)));
  }

  protected many(
    bounds: object,
    { limit, reverse, ...unknown }: Pick<MapRange, "limit" | "reverse">,
  ): Promise<[any, any][]> {
    for (const name in unknown) this.refuse(`range has no option ${name}`);
    if (limit !== undefined) this.integer("limit", limit, 1, maxRows);
    const rows: Promise<Row[]> = this.send("range", {
      ...bounds,
      limit,
      reverse: reverse ? true : undefined,
    });
    return handled(rows.then((found) => found.map((row) => [row.key, this.#decode(row)])));
  }

  #decode({ key, value, bytes }: Row): unknown {
    // A small Buffer shares its memory with others.
    if (bytes !== undefined) return new Uint8Array(Buffer.from(bytes, "base64"));
    this.#copies?.add(this.#where, key, value);
    return value;
  }

  /** Writes a value. If a read has returned it, its later changes must be stored too. */
  protected store(op: string, members: { key?: string }, value: unknown): Promise<any> {
    const wasRead = this.#copies?.has(value);
    const written = this.send(op, members, this.#encode(value));
    if (wasRead) this.#copies?.add(this.#where, members.key ?? -1, value);
    return written;
  }

  /** Returns the member of a request that holds the value, with a leading comma. */
  #encode(value: unknown): string {
    const data = isBytes(value)
      ? Buffer.from(value.buffer, value.byteOffset, value.length)
      : stringify(value, `${this.#where}: value`);
    const size = Buffer.byteLength(data);
    if (size > maxValue) this.refuse(`a row of ${size} bytes; want at most 1 MiB, so split it`);
    return typeof data === "string" ? `,"value":${data}` : `,"bytes":"${data.toString("base64")}"`;
  }

  protected integer(what: string, value: number, min = 0, max = Number.MAX_SAFE_INTEGER): number {
    if (Number.isInteger(value) && value >= min && value <= max) return value;
    return this.refuse(`${what} ${value}: want an integer from ${min} to ${max}`);
  }

  protected refuse(reason: string): never {
    throw markPermanent(new EffectError(`${this.#where}: ${reason}`));
  }
}

export class MapHandle extends Collection implements RowMap {
  constructor(name: string, channel: RowChannel, copies?: Copies) {
    super("map", name, channel, copies);
  }

  get(key: string) {
    return this.one(this.#key("key", key));
  }

  range({ prefix, from, to, after, ...rest }: MapRange = {}) {
    const bounds = { prefix, from, to, after };
    for (const [name, bound] of Object.entries(bounds)) {
      if (bound !== undefined && bound !== "") this.#key(name, bound);
    }
    return this.many(bounds, rest);
  }

  set(key: string, value: unknown) {
    return this.store("set", { key: this.#key("key", key) }, value);
  }

  delete(key: string) {
    return this.send("delete", { key: this.#key("key", key) });
  }

  #key(what: string, key: string): string {
    if (key && isText(key, maxKey)) return key;
    return this.refuse(`${what}: want a string of 1 to ${maxKey} bytes of UTF-8 without NUL`);
  }
}

export class ListHandle extends Collection implements RowList {
  constructor(name: string, channel: RowChannel, copies?: Copies) {
    super("list", name, channel, copies);
  }

  get(index: number) {
    return this.one(this.integer("index", index));
  }

  range({ from, to, ...rest }: ListRange = {}) {
    for (const bound of [from, to]) {
      if (bound !== undefined) this.integer("index", bound);
    }
    return this.many({ from, to }, rest);
  }

  last(n: number) {
    if (this.integer("last", n, 0, maxRows) === 0) return this.none();
    const newestFirst = this.range({ limit: n, reverse: true });
    return handled(newestFirst.then((rows) => rows.map(([, value]) => value).reverse()));
  }

  length() {
    return this.send("length");
  }

  push(value: unknown) {
    return this.store("push", {}, value);
  }

  trim(keep: number) {
    return this.send("trim", { keep: this.integer("keep", keep) });
  }
}

/** Lets a read fail while the handler awaits another. */
function handled<T>(reply: Promise<T>): Promise<T> {
  reply.catch(() => {});
  return reply;
}

/** Unlike instanceof, it recognizes the arrays of other realms, such as Jest's. */
function isBytes(value: any): value is Uint8Array {
  return ArrayBuffer.isView(value) && (value as Uint8Array)[Symbol.toStringTag] === "Uint8Array";
}
