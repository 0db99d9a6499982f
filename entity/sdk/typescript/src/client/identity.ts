// Decides which tokens belong to the same user, and which may replace each other in a call.
// The Python SDK has the same rules, and entity/sdk/conformance/identities.json has the cases for both.

import { parse } from "../common/json.js";

/** The claims that describe a token or a sign-in, in the standards and at the large providers. */
const volatileClaims = `exp iat nbf jti nonce at_hash c_hash auth_time sid session_state
  aio rh uti xms_ftd xms_idrel origin_jti event_id fva`.split(/\s+/);

const maxDepth = 64; // Nobody has verified the claims, so they must not cause much work.
const maxNamed = 8; // claims in an error

/** The client's options with these names. Their paths have dots between the levels. */
export interface ClaimRules {
  identityClaims: readonly string[];
  ignoredClaims: readonly string[];
}

/**
 * What a token says about its holder. Nothing has verified it.
 *
 * Invariant: tokens with an equal `text` have an equal `user`.
 */
export interface Identity {
  /** Is equal for the tokens of one user: an issuer, a subject and the `identityClaims`. */
  user: string;
  /** Is equal for the tokens that may replace each other in a call. */
  text: string;
  /** The claims that are not ignored. Is absent if the token has none that can be read. */
  claims?: Claims;
}

type Claims = Record<string, unknown>;

/** Checks and copies the options. */
export function claimRules({
  identityClaims = [],
  ignoredClaims = [],
}: Partial<ClaimRules>): ClaimRules {
  for (const [name, paths] of Object.entries({ identityClaims, ignoredClaims })) {
    if (!Array.isArray(paths) || paths.some((path) => typeof path !== "string")) {
      throw new TypeError(`${name}: want an array of paths`);
    }
  }
  return { identityClaims: [...identityClaims], ignoredClaims: [...ignoredClaims] };
}

/** Returns nothing unless the token is a JWT. */
export function claimsOf(token: string): Claims | undefined {
  try {
    const payload = token.split(".")[1]!.replaceAll("-", "+").replaceAll("_", "/");
    const bytes = Uint8Array.from(atob(payload), (character) => character.charCodeAt(0));
    const claims = parse(new TextDecoder().decode(bytes));
    return isObject(claims) ? claims : undefined;
  } catch {
    return undefined;
  }
}

/** `all` is the token's claims. A token without claims names no holder, so none may replace it. */
export function identityOf(token: string, all: Claims | undefined, rules: ClaimRules): Identity {
  if (!all) return { user: "unknown", text: `unknown ${token}` };
  if (isTooDeep(all, 0)) return { user: token, text: token };
  const user = canonical(["iss", "sub", ...rules.identityClaims].map((path) => select(all, path)));
  const claims = without(all, [...volatileClaims, ...rules.ignoredClaims]) as Claims;
  return { user, text: user + canonical(claims), claims };
}

/** Says why a user's new token cannot replace that of a call, and what to do about it. */
export function describeChange(own: Identity, newer: Identity): string {
  if (!own.claims || !newer.claims) {
    return "the new token is no JWT, so it may stand for another caller; make the call again";
  }
  const paths = differences(own.claims, newer.claims, "").sort().slice(0, maxNamed);
  return (
    `the new token has other claims (${paths.join(", ")}); make the call again, ` +
    "and list in ignoredClaims the claims that do not affect what a call does, " +
    "but never one that names a tenant"
  );
}

/** Returns the paths at which two values differ. */
function differences(a: unknown, b: unknown, path: string): string[] {
  if (canonical(a) === canonical(b)) return [];
  if (!isObject(a) || !isObject(b)) return [path];
  const inA = new Map(Object.entries(a));
  const inB = new Map(Object.entries(b));
  return [...new Set([...inA.keys(), ...inB.keys()])].flatMap((name) =>
    differences(inA.get(name), inB.get(name), path ? `${path}.${name}` : name),
  );
}

/** Returns the values at a path. A name may contain dots, and a path passes through arrays. */
function select(value: unknown, path: string): unknown[] {
  if (Array.isArray(value)) return value.flatMap((element) => select(element, path));
  if (!isObject(value)) return [];
  return Object.keys(value)
    .sort()
    .flatMap((name) =>
      name === path ? [value[name]] : below(name, [path]).flatMap((p) => select(value[name], p)),
    );
}

/** Returns a value without what `select` finds at the paths. */
function without(value: unknown, paths: string[]): unknown {
  if (Array.isArray(value)) return value.map((element) => without(element, paths));
  if (!isObject(value)) return value;
  return Object.fromEntries(
    Object.entries(value)
      .filter(([name]) => !paths.includes(name))
      .map(([name, member]) => [name, without(member, below(name, paths))]),
  );
}

/** Returns the rest of each path that leads through the member with this name. */
function below(name: string, paths: string[]): string[] {
  const prefix = `${name}.`;
  return paths.filter((path) => path.startsWith(prefix)).map((path) => path.slice(prefix.length));
}

/** Returns a text that ignores the order of members, but keeps the order of an array. */
function canonical(value: unknown): string {
  if (Array.isArray(value)) return `[${value.map(canonical)}]`;
  if (!isObject(value)) return typeof value === "string" ? JSON.stringify(value) : `${value}`;
  const members = Object.entries(value).map(
    ([name, member]) => `${JSON.stringify(name)}:${canonical(member)}`,
  );
  return `{${members.sort()}}`;
}

function isTooDeep(value: unknown, depth: number): boolean {
  const parts = typeof value === "object" && value ? Object.values(value) : [];
  return depth > maxDepth || parts.some((part) => isTooDeep(part, depth + 1));
}

function isObject(value: unknown): value is Claims {
  return typeof value === "object" && value !== null && !Array.isArray(value);
}
