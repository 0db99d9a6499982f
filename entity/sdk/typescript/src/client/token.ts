import { CallError } from "../common/errors.js";
import { switchedError } from "./failures.js";
import { transports } from "./http.js";
import {
  type ClaimRules,
  claimsOf,
  describeChange,
  type Identity,
  identityOf,
} from "./identity.js";
import type { Session } from "./session.js";

const maxWait = 10_000; // for the token function, before it is called again
const anonymous = "(anonymous)";

/** A bearer token, or null for the anonymous user, or a function that returns either. */
export type TokenSource = string | null | (() => string | null | Promise<string | null>);

/** A token as it is sent. */
export interface Bearer {
  /** Is absent if the process calls with its own rights, and has none. */
  token?: string;
  identity: Identity;
  isUser: boolean;
  /** Whether the node must not add the rights of an open port or a client certificate. */
  tokenOnly: boolean;
  /** The IP address of an anonymous visitor for whom a server calls. */
  address?: string;
  renewAt: number;
}

/** What a Bearer needs beside its token. */
export interface BearerOptions extends Pick<Bearer, "tokenOnly" | "address"> {
  rules: ClaimRules;
}

/** Reports whether two tokens may replace each other in a call. */
export function haveEqualClaims(a: Bearer, b: Bearer): boolean {
  return a.identity.text === b.identity.text;
}

/**
 * Is equal for the bearers that may share a socket, a window and a budget. That takes the very same
 * token, because equal claims could be forged.
 */
export function sharingKey({ token = "", tokenOnly, address = "" }: Bearer): string {
  return tokenOnly ? ` ${address} ${token}` : token;
}

/** Returns the headers that name a visitor, in a request or a handshake. */
export function visitorHeaders({ address }: Bearer): Record<string, string> {
  return address ? { "x-forwarded-for": address } : {};
}

/** Accepts exactly one IP address. In a list, the visitor may have added entries. */
export function parseAddress(text: string): string {
  const address = `${text}`.trim().replace(/%[\w.-]+$/, ""); // without the zone of IPv6
  try {
    // The parser of URLs is the only one that all runtimes have.
    if (/^[\d.]+$/.test(address) && new URL(`http://${address}`).host === address) return address;
    if (/^[\da-f:.]+$/i.test(address)) return new URL(`http://[${address}]`).host.slice(1, -1);
  } catch {
    // The error below says what to do.
  }
  throw new TypeError("address: want one IP address, as your proxy or framework has determined it");
}

/**
 * Returns when to renew a token that has `left` milliseconds. A background tab's timers may be a
 * minute late.
 */
export function renewalDelay(left: number): number {
  return Math.min(Math.max(left / 2, left - 120_000, 500), 86_400_000);
}

/** Returns the identity of a call that is made now. */
export type Callers = () => Caller;

/**
 * Who makes one call, watch or subscription.
 *
 * Invariant: all tokens that it returns belong to the user who started the operation, and the
 * tokens from `bearer` also have the operation's original claims.
 */
export interface Caller {
  /** Returns the token for the next attempt of a call. */
  bearer(): Bearer | Promise<Bearer>;
  /** Returns the token for the next attempt of a watch or subscription, whatever its claims. */
  newest(): Bearer | Promise<Bearer>;
  /** Is set if the latest call of `bearer` has rejected the newest token, and says why. */
  readonly claimsChange?: string;
  /** On a server, returns the token of the first attempt before that begins. */
  first?(): Bearer | Promise<Bearer>;
  /** Whether a refused token can be followed by another. */
  readonly renewable: boolean;
  /** Is set if the caller is a client's only user. */
  readonly session?: Session;
  /** Throws if that client has another user by now. */
  checkCurrent?(): void;
}

/** The caller of a token function. */
export class RenewableCaller implements Caller {
  readonly renewable = true;
  claimsChange: string | undefined;
  #own: Bearer | undefined;

  constructor(
    /** Returns the token with which the call was made. It is used only after `newest`. */
    private readonly original: () => Promise<Bearer>,
    readonly newest: () => Promise<Bearer>,
  ) {}

  async bearer(): Promise<Bearer> {
    const newest = await this.newest();
    const own = this.#own ?? (await this.original());
    const isEqual = haveEqualClaims(own, newest);
    this.claimsChange = isEqual ? undefined : describeChange(own.identity, newest.identity);
    this.#own = isEqual ? newest : own;
    return this.#own;
  }
}

/** Reports whether a node has refused a token that the caller can renew. */
export function needsToken(caller: Caller, error: unknown): boolean {
  const refused =
    error instanceof CallError && error.status === 401 && error.outcome !== "answered";
  return refused && caller.renewable;
}

/** Carries an error of a server's token function to the caller, without retries. */
export class TokenFailure extends CallError {
  constructor(cause: any) {
    super(`the token function failed: ${cause?.message}`, "not-executed", { status: 400, cause });
  }
}

/** Returns the callers of a process that calls with its own rights, and has no token. */
export function ownRights(): Callers {
  const identity = { user: "", text: "" };
  const bearer = { identity, isUser: false, tokenOnly: false, renewAt: Infinity };
  const caller = { bearer: () => bearer, newest: () => bearer, renewable: false };
  return () => caller;
}

/** Returns a server's callers: one per request for a token function, otherwise a shared one. */
export function callersOf(source: TokenSource | undefined, options: BearerOptions): Callers {
  if (typeof source === "function") {
    return () => requestCaller(source, { ...options, tokenOnly: true });
  }
  let known: Bearer | undefined;
  const bearer = () => (known ??= bearerOf(source, options));
  const caller = { bearer, newest: bearer, first: bearer, renewable: false };
  return () => caller;
}

function requestCaller(source: () => unknown, options: BearerOptions): Caller {
  const inContext = transports.backend?.bind(source) ?? source;
  const first = ask(inContext).then(
    (token) => bearerOf(token, options),
    (cause) => Promise.reject(new TokenFailure(cause)),
  );
  first.catch(() => {}); // The first attempt reports it.
  let attempts = 0;
  const newest = async () => {
    const isFirst = attempts++ === 0;
    const original = await first;
    if (isFirst) return original;
    const renewed = await askForRetry(inContext, options);
    if (renewed.identity.user !== original.identity.user) throw switchedError("not-executed");
    return renewed;
  };
  return Object.assign(new RenewableCaller(() => first, newest), { first: () => first });
}

function ask(source: () => unknown): Promise<unknown> {
  return new Promise((resolve, reject) => {
    const timer = setTimeout(() => reject(new Error("it timed out")), maxWait);
    void (async () => source())()
      .then(resolve, reject)
      .finally(() => clearTimeout(timer));
  });
}

/** Asks for a token. If that is missing, it throws an error after which a call tries again. */
export async function askForRetry(source: () => unknown, options: BearerOptions): Promise<Bearer> {
  try {
    return bearerOf(await ask(source), options);
  } catch (cause: any) {
    throw new CallError(`the token function failed: ${cause?.message}`, "not-executed", { cause });
  }
}

function bearerOf(value: unknown, options: BearerOptions): Bearer {
  const token = value === null ? anonymous : typeof value === "string" ? value.trim() : "";
  if (!/^[ -~]+$/.test(token)) {
    const message = "the token is undefined, empty or malformed; for a visitor, use null";
    throw new CallError(message, "not-executed", { status: 401, code: "Unauthenticated" });
  }
  const claims = token === anonymous ? { sub: anonymous } : claimsOf(token);
  return {
    token,
    identity: identityOf(token, claims, options.rules),
    isUser: claims !== undefined,
    tokenOnly: options.tokenOnly,
    address: token === anonymous ? options.address : undefined,
    renewAt: Date.now() + renewalDelay((Number(claims?.exp) * 1000 || Infinity) - Date.now()),
  };
}
