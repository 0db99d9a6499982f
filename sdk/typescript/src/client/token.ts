import { CallError } from "../common/errors.js";
import { parse } from "../common/json.js";
import { switchedError } from "./failures.js";
import { transports } from "./http.js";

const maxWait = 10_000; // for the token function, before it is called again
const anonymous = "(anonymous)";

/** The claims that describe a token or a sign-in, in the standards and at the large providers. */
const volatileClaims = new Set(
  `exp iat nbf jti nonce at_hash c_hash auth_time sid session_state
   aio rh uti xms_ftd xms_idrel origin_jti event_id fva`.split(/\s+/),
);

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
  renewAt: number;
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
export function callersOf(source: TokenSource | undefined, tokenOnly: boolean): Callers {
  if (typeof source === "function") return () => requestCaller(source);
  let bearer: Bearer | undefined;
  const caller = { bearer: () => (bearer ??= bearerOf(source, tokenOnly)), renewable: false };
  return () => caller;
}

function requestCaller(source: () => unknown): Caller {
  const inContext = transports.backend?.bind(source) ?? source;
  const first = ask(inContext).then(
    (token) => bearerOf(token, true),
    (cause) => Promise.reject(new TokenFailure(cause)),
  );
  first.catch(() => {}); // The first attempt reports it.
  let attempts = 0;
  return {
    renewable: true,
    async bearer() {
      const isFirst = attempts++ === 0;
      const original = await first;
      if (isFirst) return original;
      const renewed = await askForRetry(inContext, true);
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
  /** The time since the app may last have changed the user. Its first token tells who that is. */
  #period: { identity?: string } = {};

  constructor(
    private readonly source: () => unknown,
    /** Whether it keeps a token. Elsewhere, any call may be another user's. */
    private readonly inBrowser: boolean,
    private readonly onSwitch: () => void,
  ) {}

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
      if (!this.inBrowser) own ??= await askForRetry(inContext, true);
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
    const asked = askForRetry(this.source, !this.inBrowser);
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
      if (previous.identity !== bearer.identity) this.onSwitch();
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
async function askForRetry(source: () => unknown, tokenOnly: boolean): Promise<Bearer> {
  try {
    return bearerOf(await ask(source), tokenOnly);
  } catch (cause: any) {
    throw new CallError(`the token function failed: ${cause?.message}`, "not-executed", { cause });
  }
}

function bearerOf(value: unknown, tokenOnly: boolean): Bearer {
  const token = value === null ? anonymous : typeof value === "string" ? value.trim() : "";
  if (!/^[ -~]+$/.test(token)) {
    const message = "the token is undefined, empty or malformed; for a visitor, use null";
    throw new CallError(message, "not-executed", { status: 401, code: "Unauthenticated" });
  }
  const claims = claimsOf(token);
  const isUser = token === anonymous || claims !== undefined;
  const stable = Object.entries(claims ?? {}).filter(([name]) => !volatileClaims.has(name));
  return {
    token,
    identity: isUser ? canonical(Object.fromEntries(stable)) : "an API token",
    isUser,
    tokenOnly,
    renewAt: Date.now() + renewalDelay((Number(claims?.exp) * 1000 || Infinity) - Date.now()),
  };
}

/** Returns a text that ignores the order of members and of elements, which providers vary. */
function canonical(value: any): string {
  if (typeof value !== "object" || !value) return `${typeof value}${JSON.stringify(`${value}`)}`;
  const parts = Object.entries(value).map(
    ([name, part]) => (Array.isArray(value) ? "" : JSON.stringify(name)) + canonical(part),
  );
  return `[${parts.sort()}]`;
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
