import { CallError } from "../common/errors.js";
import { parse } from "../common/json.js";
import { switchedError } from "./failures.js";
import { transports } from "./http.js";
import { identityOf } from "./identity.js";

const maxWait = 10_000; // for the token function, before it is called again
const anonymous = "(anonymous)";

/** A bearer token, or null for the anonymous user, or a function that returns either. */
export type TokenSource = string | null | (() => string | null | Promise<string | null>);

/** A token as it is sent. */
export interface Bearer {
  /** Is absent if the process calls with its own rights, and has none. */
  token?: string;
  /** Is equal for the tokens that may replace each other. Nothing has verified it. */
  identity: string;
  isUser: boolean;
  /** Whether the node must not add the rights of an open port or a client certificate. */
  tokenOnly: boolean;
  /** The IP address of an anonymous visitor for whom a server calls. */
  address?: string;
  renewAt: number;
}

/** What a Bearer needs beside its token. */
export interface BearerOptions extends Pick<Bearer, "tokenOnly" | "address"> {
  identityClaims: readonly string[];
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
 * Invariant: all tokens that it returns have the identity that started the operation.
 */
export interface Caller {
  /** Returns the token for the next attempt. */
  bearer(): Bearer | Promise<Bearer>;
  /** On a server, returns the token of the first attempt before that begins. */
  first?(): Bearer | Promise<Bearer>;
  /** Whether a refused token can be followed by another. */
  readonly renewable: boolean;
  /** Is set if the caller is a client's only user. */
  readonly session?: Session;
  /** Throws if that client has another user by now. */
  checkCurrent?(): void;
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
  const bearer = { identity: "", isUser: false, tokenOnly: false, renewAt: Infinity };
  const caller = { bearer: () => bearer, renewable: false };
  return () => caller;
}

/** Returns a server's callers: one per request for a token function, otherwise a shared one. */
export function callersOf(source: TokenSource | undefined, options: BearerOptions): Callers {
  if (typeof source === "function") {
    return () => requestCaller(source, { ...options, tokenOnly: true });
  }
  let known: Bearer | undefined;
  const bearer = () => (known ??= bearerOf(source, options));
  const caller = { bearer, first: bearer, renewable: false };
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
  return {
    renewable: true,
    first: () => first,
    async bearer() {
      const isFirst = attempts++ === 0;
      const original = await first;
      if (isFirst) return original;
      const renewed = await askForRetry(inContext, options);
      if (renewed.identity !== original.identity) throw switchedError("not-executed");
      return renewed;
    },
  };
}

/**
 * The one user of a browser, or of an ordered socket.
 *
 * Invariant: `#known` is the answer of the latest ask that has succeeded, and `onSwitch` is called
 * whenever its identity changes.
 */
export class Session {
  #known: Bearer | undefined;
  #latest: Promise<Bearer> | undefined; // absent if the function must be asked again
  #asking = false;
  #options: BearerOptions;
  /** The time since the app may last have changed the user. Its first token tells who that is. */
  #period: { identity?: string } = {};

  constructor(
    private readonly source: () => unknown,
    /** Whether it keeps a token. Elsewhere, any call may be another user's. */
    private readonly inBrowser: boolean,
    identityClaims: readonly string[],
    private readonly onSwitch: () => void,
    /** Is called when a browser has another token of the same user. */
    private readonly onRenewal: () => void,
  ) {
    this.#options = { identityClaims, tokenOnly: !inBrowser };
  }

  /** A browser's newest token. */
  get browserBearer(): Bearer | undefined {
    return this.inBrowser ? this.#known : undefined;
  }

  /** Asks the function again, because the user may have changed. */
  refresh(): Promise<void> {
    this.#period = {};
    return this.recheck();
  }

  /** Asks the function again. A failure changes nothing, and the next call tries again. */
  async recheck(): Promise<void> {
    await this.#ask().catch(() => {});
  }

  /** Returns the token of the current user, whoever that is. */
  async current(): Promise<Bearer> {
    if (!this.#asking && Date.now() >= (this.#known?.renewAt ?? 0)) this.#latest = undefined;
    const asked = this.#latest ?? this.#ask();
    const bearer = await asked;
    return asked === this.#latest ? bearer : await this.current();
  }

  /** Drops a token that a node has refused or will soon refuse, unless it has been replaced. */
  discard(token: string | undefined) {
    if (!this.#asking && this.#known?.token === token) this.#latest = undefined;
  }

  caller(): Caller {
    if (!this.inBrowser) void this.refresh();
    const period = this.#period;
    const asked = period.identity === undefined ? (this.#latest ?? this.#ask()) : undefined;
    const isOther = () => period.identity !== this.#known?.identity;
    const inContext = transports.backend?.bind(this.source) ?? this.source;
    let attempts = 0;
    const bearer = async () => {
      let own = attempts++ === 0 ? await asked : undefined;
      // On a server, the current token may be that of another request, and claims can be forged.
      if (!this.inBrowser) own ??= await askForRetry(inContext, this.#options);
      const current = await this.current();
      const sent = this.inBrowser ? current : own!;
      // A period whose user was never known counts as another's.
      if (isOther() || sent.identity !== period.identity) throw switchedError("not-executed");
      return sent;
    };
    const checkCurrent = () => {
      if (period.identity !== undefined && isOther()) throw switchedError("not-executed");
    };
    return { bearer, checkCurrent, renewable: true, session: this };
  }

  #ask(): Promise<Bearer> {
    const period = this.#period;
    const asked = askForRetry(this.source, this.#options);
    this.#latest = asked;
    this.#asking = true;
    const settle = (bearer?: Bearer) => {
      period.identity ??= bearer?.identity;
      if (this.#latest !== asked) return;
      this.#asking = false;
      if (!bearer) {
        this.#latest = undefined;
        return;
      }
      const previous = this.#known ?? bearer;
      this.#known = bearer;
      if (period.identity !== bearer.identity) this.#period = { identity: bearer.identity };
      if (previous.identity !== bearer.identity) {
        this.onSwitch();
      } else if (this.inBrowser && previous.token !== bearer.token) {
        this.onRenewal();
      }
    };
    asked.then(settle, () => settle());
    return asked;
  }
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
async function askForRetry(source: () => unknown, options: BearerOptions): Promise<Bearer> {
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
  const claims = claimsOf(token);
  const isUser = token === anonymous || claims !== undefined;
  return {
    token,
    identity: isUser ? (identityOf(claims ?? {}, options.identityClaims) ?? token) : "an API token",
    isUser,
    tokenOnly: options.tokenOnly,
    address: token === anonymous ? options.address : undefined,
    renewAt: Date.now() + renewalDelay((Number(claims?.exp) * 1000 || Infinity) - Date.now()),
  };
}

/** Returns nothing unless the token is a JWT. */
function claimsOf(token: string): Record<string, any> | undefined {
  try {
    const payload = token.split(".")[1]!.replaceAll("-", "+").replaceAll("_", "/");
    return parse(atob(payload)) ?? undefined;
  } catch {
    return undefined;
  }
}
