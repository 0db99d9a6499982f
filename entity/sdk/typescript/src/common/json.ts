import { JsonError, markPermanent } from "./errors.js";

const maxDepth = 64; // the node's limit; it also stops cycles
const loneSurrogate = /\p{Surrogate}/u;

/** Unwinds the check and collects the path, so that valid values do not pay for it. */
class Refusal {
  path = "";
  constructor(readonly reason: string) {}
}

/**
 * Encodes a value as JSON, or throws a JsonError if it would not decode to the same value. Object
 * members that are undefined are omitted. `root` starts the path in the error.
 */
export function stringify(value: unknown, root = "value"): string {
  try {
    const text = check(value, 0, false) ? encodeExactly(value) : JSON.stringify(value);
    if (text.includes("\\ud")) {
      check(value, 0, true); // JSON.stringify escapes only those surrogates that are lone
    }
    return text;
  } catch (error) {
    if (!(error instanceof Refusal)) throw error;
    throw markPermanent(new JsonError(`${root}${error.path}: ${error.reason}`));
  }
}

/**
 * Throws a Refusal for an invalid value, and reports whether it holds a number that needs
 * encodeExactly.
 */
function check(value: unknown, depth: number, strings: boolean): boolean {
  if (typeof value === "string") {
    if (strings && loneSurrogate.test(value)) {
      throw new Refusal("a lone surrogate is not valid Unicode");
    }
    return false;
  }
  if (typeof value === "number") {
    if (!Number.isFinite(value)) throw new Refusal(`JSON cannot hold ${value}`);
    return resemblesInteger(value);
  }
  if (typeof value === "boolean" || value === null) return false;
  if (typeof value === "object") return checkContainer(value, depth + 1, strings);
  if (typeof value !== "bigint") {
    throw new Refusal(`JSON cannot hold a value of type ${typeof value}`);
  }
  if (value < -(2n ** 63n) || value >= 2n ** 64n) {
    throw new Refusal("the integer does not fit in 64 bits");
  }
  if (Number.isSafeInteger(Number(value))) {
    throw new Refusal(
      `the bigint ${value} would come back as a number; convert it to a number or a string`,
    );
  }
  return true;
}

function checkContainer(value: any, depth: number, strings: boolean): boolean {
  if (depth > maxDepth) {
    throw new Refusal(`the value is cyclic, or nests deeper than ${maxDepth} levels`);
  }
  const prototype = Object.getPrototypeOf(value);
  const isArray = Array.isArray(value);
  // Other realms, such as Jest's, have their own Array.prototype and Object.prototype.
  const plain = isArray
    ? Array.isArray(prototype)
    : prototype === Object.prototype || !prototype || addsNoData(prototype);
  if (!plain) {
    const isBinary = ArrayBuffer.isView(value) || value instanceof ArrayBuffer;
    const hint = isBinary ? "encode it as base64" : "convert it to plain data";
    throw new Refusal(`JSON cannot hold a value of type ${value.constructor?.name}; ${hint}`);
  }
  if (typeof (value as any).toJSON === "function") {
    throw new Refusal("JSON cannot hold a toJSON function");
  }
  if (!isArray && Object.getOwnPropertySymbols(value).length > 0) {
    throw new Refusal("JSON cannot hold a symbol as a key");
  }
  let exact = false;
  let at: string | number = 0;
  try {
    if (isArray) {
      for (; at < value.length; at++) exact = check(value[at], depth, strings) || exact;
      return exact;
    }
    for (const key in value) {
      at = key;
      const member = value[key];
      if (strings) check(key, depth, strings);
      if (member !== undefined) exact = check(member, depth, strings) || exact;
    }
    return exact;
  } catch (error) {
    if (error instanceof Refusal) error.path = pathSegment(at) + error.path;
    throw error;
  }
}

/** Reports whether a prototype is a root, and has no members that JSON.stringify would drop. */
function addsNoData(prototype: object): boolean {
  return !Object.getPrototypeOf(prototype) && Object.keys(prototype).length === 0;
}

/** Reports whether JSON.stringify may write a float so that it reads back as an integer. */
function resemblesInteger(value: number): boolean {
  return Math.abs(value) > Number.MAX_SAFE_INTEGER || Object.is(value, -0);
}

/**
 * Some browsers lack JSON.rawJSON, so the numbers that JSON.stringify would change pass as marked
 * strings.
 */
function encodeExactly(value: unknown): string {
  const mark = randomToken();
  const text = JSON.stringify(value, (_, v) => {
    if (typeof v === "bigint") return mark + v;
    if (typeof v !== "number" || !resemblesInteger(v)) return v;
    return mark + (v === 0 ? "-0.0" : v.toExponential());
  });
  return text.replace(new RegExp(`"${mark}([^"]*)"`, "g"), "$1");
}

/**
 * Reports whether a value is a string of valid Unicode without NUL, which has at most `limit` bytes
 * in UTF-8.
 */
export function isText(value: unknown, limit: number): boolean {
  if (typeof value !== "string" || value.includes("\0") || loneSurrogate.test(value)) return false;
  return value.length * 3 <= limit || new TextEncoder().encode(value).length <= limit;
}

/** Formats one step of a path, such as `.items` or `[2]`. */
export function pathSegment(key: string | number): string {
  return /^[A-Za-z_]\w*$/.test(`${key}`) ? `.${key}` : `[${JSON.stringify(key)}]`;
}

const stringOrNumber = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g;

/** Decodes JSON. An integer becomes a bigint if, and only if, a number cannot hold it safely. */
export function parse(text: string): any {
  const value = JSON.parse(text);
  if (!hasUnsafeNumber(value)) return value;
  // Some browsers show revivers no source text, so long integers pass as marked strings.
  const mark = randomToken();
  const marked = text.replace(stringOrNumber, (token) => {
    const isLongInteger = /^-?\d+$/.test(token) && !Number.isSafeInteger(Number(token));
    return isLongInteger ? `"${mark}${token}"` : token;
  });
  return JSON.parse(marked, (_, v) =>
    typeof v === "string" && v.startsWith(mark) ? BigInt(v.slice(mark.length)) : v,
  );
}

function hasUnsafeNumber(value: any): boolean {
  if (typeof value !== "object") {
    return typeof value === "number" && Math.abs(value) > Number.MAX_SAFE_INTEGER;
  }
  if (Array.isArray(value)) return value.some(hasUnsafeNumber);
  for (const key in value) {
    if (hasUnsafeNumber(value[key])) return true;
  }
  return false;
}

/** Returns 32 hex digits, with at least 122 random bits. */
export function randomToken(): string {
  // It is several times as fast, but browsers have it only on secure origins.
  if (crypto.randomUUID) return crypto.randomUUID().replaceAll("-", "");
  const words = crypto.getRandomValues(new Uint32Array(4));
  return Array.from(words, (word) => word.toString(16).padStart(8, "0")).join("");
}
