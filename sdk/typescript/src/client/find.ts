import { type IndexValue, rejectOptions } from "../entity/entity.js";

/**
 * Selects a page of an index. Set `equals`, or any of `prefix`, `from` and `to`. With none, all
 * entities that have a value match.
 */
export interface Filter<V = IndexValue> {
  equals?: V;
  prefix?: V extends string ? string : never;
  /** Inclusive. Strings are ordered by their UTF-8 bytes. */
  from?: V extends string ? string : number;
  /** Exclusive. */
  to?: V extends string ? string : number;
  /** Selects the entities whose keys start with it. */
  keyPrefix?: string;
  reverse?: boolean;
  /** The default and the maximum is 1,000. */
  limit?: number;
  /** The `next` of the previous page. */
  cursor?: string;
}

/** The entities that match a Filter, ordered by value and then by key. */
export interface Page<V = IndexValue> {
  entities: { key: string; value: V }[];
  /** Empty on the last page. */
  next: string;
  /** Some entities are not indexed or not migrated yet, so matches may be missing. */
  incomplete: boolean;
  /** Why the page is incomplete, and what completes the index. Absent if it is complete. */
  reason?: string;
}

/** Checks a filter, and returns the parameters of its HTTP request. */
export function parametersOf(filter: Filter<any>) {
  const { equals, prefix, from, to, keyPrefix, reverse, limit, cursor, ...unknown } = filter;
  rejectOptions("find", unknown);
  if ("equals" in filter && equals === undefined) {
    throw new TypeError("find: equals is undefined; to match every value, omit it");
  }
  const values = [equals, prefix, from, to].filter((value) => value !== undefined);
  const strings = values.every((value) => typeof value === "string");
  if (!strings && (prefix !== undefined || !values.every(Number.isFinite))) {
    throw new TypeError(
      "find: want only strings for equals, prefix, from and to, " +
        "or only finite numbers and no prefix",
    );
  }
  if (equals !== undefined && values.length > 1) {
    throw new TypeError("find: equals excludes prefix, from and to");
  }
  if (limit !== undefined && !(Number.isInteger(limit) && limit > 0)) {
    throw new RangeError(`find: limit ${limit}: want an integer from 1`);
  }
  const type = values.length > 0 ? typeof values[0] : undefined;
  return {
    equals,
    prefix,
    from,
    to,
    type,
    key_prefix: keyPrefix,
    reverse: reverse || undefined,
    limit,
    cursor: cursor || undefined,
  };
}
