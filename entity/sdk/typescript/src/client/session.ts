import { claimsChangedError, switchedError } from "./failures.js";
import { transports } from "./http.js";
import { type ClaimRules, describeChange } from "./identity.js";
import {
  askForRetry,
  type Bearer,
  type BearerOptions,
  type Caller,
  haveEqualClaims,
  RenewableCaller,
  TokenFailure,
} from "./token.js";

/** What a session reports when its token changes. */
export interface SessionListener {
  onSwitch(): void;
  /** The user is the same. */
  onRenewal(claimsChanged: boolean): void;
}

/**
 * An interval in which the app has not called `refresh`, and the claims have not changed.
 *
 * Invariant: all values of `bearer` have equal claims.
 */
interface Period {
  bearer?: Bearer;
}

/**
 * The one user of a browser, or of an ordered socket.
 *
 * Invariant: `#known` is the answer of the latest ask that has succeeded, and the listener is
 * called whenever its claims change.
 */
export class Session {
  #known: Bearer | undefined;
  #latest: Promise<Bearer> | undefined; // absent if the function must be asked again
  #asking = false;
  #options: BearerOptions;
  #period: Period = {};
  #refreshes = 0;

  constructor(
    private readonly source: () => unknown,
    /** Only a browser reuses a token between calls. Elsewhere, any call may be another user's. */
    private readonly inBrowser: boolean,
    rules: ClaimRules,
    private readonly listener: SessionListener,
  ) {
    this.#options = { rules, tokenOnly: !inBrowser };
  }

  /** A browser's newest token. */
  get browserBearer(): Bearer | undefined {
    return this.inBrowser ? this.#known : undefined;
  }

  /** Reports whether the newest token has other claims. */
  isOutdated(bearer: Bearer): boolean {
    return this.#known !== undefined && !haveEqualClaims(bearer, this.#known);
  }

  /** Asks the function again, because the user or their claims may have changed. */
  refresh(): Promise<void> {
    this.#period = {};
    this.#refreshes++;
    return this.recheck();
  }

  /** Asks the function again. A failure changes nothing, and the next call tries again. */
  async recheck(): Promise<void> {
    await this.#ask().catch(() => {});
  }

  /** Returns the token of the current user, whoever that is. */
  async current(): Promise<Bearer> {
    const asked = this.#askIfDue();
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
    const asked = this.#askIfDue();
    const isOtherUser = () => period.bearer?.identity.user !== this.#known?.identity.user;
    const inContext = transports.backend?.bind(this.source) ?? this.source;
    let attempts = 0;
    const newest = async () => {
      let own = attempts++ === 0 ? await asked : undefined;
      // On a server, the current token may be that of another request, and claims can be forged.
      if (!this.inBrowser) own ??= await askForRetry(inContext, this.#options);
      const current = await this.current();
      const sent = this.inBrowser ? current : own!;
      // A period whose user was never known counts as another's.
      if (isOtherUser() || sent.identity.user !== current.identity.user) {
        throw switchedError("not-executed");
      }
      return sent;
    };
    const checkCurrent = () => {
      if (period.bearer && isOtherUser()) throw switchedError("not-executed");
    };
    const caller = new RenewableCaller(this.#originalOf(asked), newest);
    return Object.assign(caller, { checkCurrent, session: this });
  }

  /**
   * Determines the token with which a call is made now: the answer of the latest ask. Use the
   * result only once the period has a token.
   */
  #originalOf(asked: Promise<Bearer>): () => Promise<Bearer> {
    const period = this.#period;
    const refreshes = this.#refreshes;
    const answer = asked.then(
      (bearer) => ({ bearer, isLate: this.#refreshes !== refreshes, error: undefined }),
      (error) => ({ bearer: undefined, isLate: false, error }),
    );
    return async () => {
      const { bearer, isLate, error } = await answer;
      if (!bearer && !this.inBrowser) throw new TokenFailure(error.cause);
      const known = period.bearer!;
      if (!bearer) return known;
      // The app has announced a change since the call was made, and this answer may reflect it.
      if (isLate && !haveEqualClaims(known, bearer)) {
        const change = describeChange(known.identity, bearer.identity);
        throw claimsChangedError(`the token changed while the call waited for it: ${change}`);
      }
      return bearer;
    };
  }

  #askIfDue(): Promise<Bearer> {
    if (!this.#asking && Date.now() >= (this.#known?.renewAt ?? 0)) this.#latest = undefined;
    return this.#latest ?? this.#ask();
  }

  #ask(): Promise<Bearer> {
    const period = this.#period;
    const asked = askForRetry(this.source, this.#options);
    this.#latest = asked;
    this.#asking = true;
    const settle = (bearer?: Bearer) => {
      period.bearer ??= bearer;
      if (this.#latest !== asked) return;
      this.#asking = false;
      if (bearer) {
        this.#adopt(bearer);
      } else {
        this.#latest = undefined;
      }
    };
    asked.then(settle, () => settle());
    return asked;
  }

  #adopt(bearer: Bearer) {
    const previous = this.#known ?? bearer;
    this.#known = bearer;
    if (!haveEqualClaims(this.#period.bearer!, bearer)) this.#period = {};
    this.#period.bearer = bearer;
    const claimsChanged = !haveEqualClaims(previous, bearer);
    if (previous.identity.user !== bearer.identity.user) {
      this.listener.onSwitch();
    } else if (claimsChanged || (this.inBrowser && previous.token !== bearer.token)) {
      this.listener.onRenewal(claimsChanged);
    }
  }
}
