import { EffectError, markPermanent } from "../common/errors.js";
import { isText, stringify } from "../common/json.js";
import type { Entity, Index, IndexValue } from "../types/entity.js";

const maxIndexValue = 512; // bytes

/** Returns the member of a result that has the values of all indexes. */
export function encodeIndexes(indexes: readonly Index[], state: unknown): string {
  const entries = indexes.map((index) => ({
    name: index.name,
    version: index.version,
    value: indexValue(index, state),
  }));
  return `"indexes":${stringify(entries)}`;
}

/**
 * Returns the result of IndexState. It includes a migrated state, because the node stores index
 * values only with the state that they describe.
 */
export function encodeIndexState(entity: Entity, storedSchema: number, state: unknown): string {
  const indexes = encodeIndexes(entity.indexes, state);
  const isMigrated = storedSchema > 0 && storedSchema < entity.schema;
  if (!isMigrated) return `{${indexes}}`;
  return `{"state":${stringify(state, "state")},"schema":${entity.schema},${indexes}}`;
}

/**
 * Returns a state's value in an index, or null if it has none. It throws an EffectError that names
 * the index.
 */
function indexValue(index: Index, state: unknown): IndexValue | null {
  let value: any;
  try {
    value = index.value(state) ?? null;
  } catch (cause) {
    throw new EffectError(`index ${index.name}: its function failed; see the app's log`, { cause });
  }
  if (value === null || isText(value, maxIndexValue)) return value;
  if (Number.isFinite(value)) return value + 0; // -0 becomes 0
  if (value instanceof Promise) value.catch(() => {});
  const got =
    typeof value === "number" ? value : `a value of type ${value.constructor?.name ?? "Object"}`;
  const message =
    `index ${index.name}: its function returned ${got}; ` +
    `want a number, null, or a string of at most ${maxIndexValue} bytes of UTF-8 without NUL`;
  throw markPermanent(new EffectError(message));
}
