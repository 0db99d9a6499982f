// Which results of a step can be stored, as far as their types show.

/** Results of database drivers: class instances, whose types look like plain data. */
type DriverResult =
  | { command: string; rowCount: unknown; oid: unknown } // pg
  | { affectedRows: unknown; insertId: unknown; warningStatus: unknown } // mysql2
  | { generatedMaps: unknown; raw: unknown } // TypeORM
  | { numInsertedOrUpdatedRows: unknown } // Kysely
  | { numUpdatedRows: unknown }
  | { numDeletedRows: unknown };

/** An array cannot hold undefined, which Promise.all makes of functions that return nothing. */
// biome-ignore lint/suspicious/noConfusingVoidType: that is the type to find
type IsVoid<T> = unknown extends T ? never : void extends T ? true : never;

/** Is true if JSON cannot hold a part of T, and otherwise never. It looks six levels deep. */
type Flaws<T, Depth extends unknown[] = []> = unknown extends T
  ? never
  : Depth["length"] extends 6
    ? never
    : T extends string | number | boolean | bigint | null | undefined
      ? never
      : T extends symbol | ((...args: never) => unknown) | DriverResult
        ? true
        : T extends readonly (infer Element)[]
          ? Flaws<Element, [...Depth, 0]> | IsVoid<Element>
          : { [K in keyof T]-?: Flaws<T[K], [...Depth, 0]> }[keyof T];

/**
 * Is unknown if a step may return T, and otherwise the hint that the compiler shows.
 *
 * Before the compiler reads the step's function, it tries the type that the caller expects as T,
 * which may be wider than the result. That first pass needs a function type to succeed.
 */
export type CheckResult<T> =
  true extends Flaws<Exclude<Awaited<T>, Uint8Array>>
    ?
        | "this result cannot be stored; return plain data, or nothing: async () => { await … }"
        | ((attempt: never) => never)
    : unknown;
