import { randomToken } from "../common/json.js";
import { Lane, type Place } from "./lane.js";
import { Link, type LinkOwner } from "./link.js";
import type { Session } from "./session.js";
import type { Bearer } from "./token.js";

/** The class WebSocket of a browser, of Node.js or of the package ws. */
export type SocketConstructor = new (url: string) => { send(text: string): void; close(): void };

/**
 * A browser's socket across reconnects, which keeps the order of each entity's methods.
 *
 * Invariant: unless it is retired, `#link` has the session's newest claims. Only calls that were
 * made with other claims take another link.
 */
export class Socket implements LinkOwner {
  readonly backend = false;
  readonly client = randomToken();
  connection: string | undefined;
  /** The names that are known to be queries. */
  readonly queries = new Set<string>();
  #link: Link | undefined;
  #outdated = new Map<string | undefined, Link>(); // by token
  #open = new Set<Link>(); // including those that finish their calls
  #connects = 0;
  #failures = 0;
  #lanes = new Map<string, Lane>();

  constructor(
    private readonly WebSocket: SocketConstructor,
    private readonly addresses: string[],
    readonly session: Session | undefined,
    private readonly onStatus: (open: boolean) => void,
  ) {}

  connect(url: string): object {
    return new this.WebSocket(url);
  }

  schedule(flush: () => void) {
    queueMicrotask(flush);
  }

  /**
   * Returns the link for a token, which may still be connecting. A token with outdated claims gets
   * a separate link, to the address at `index`.
   */
  link(bearer: Bearer, index: number): Link {
    const link = this.#find(bearer);
    if (link) return link;
    const isOutdated = this.session?.isOutdated(bearer);
    return isOutdated ? this.#connectOutdated(bearer, index) : this.#reconnect(bearer);
  }

  #find(bearer: Bearer): Link | undefined {
    const link = this.session?.isOutdated(bearer) ? this.#outdated.get(bearer.token) : this.#link;
    return link?.retired ? undefined : link;
  }

  #reconnect(bearer: Bearer): Link {
    this.#failures = this.#link?.hasWorked === false ? this.#failures + 1 : 0;
    const round = Math.floor(this.#failures / this.addresses.length);
    const delay = this.#link ? Math.min(200 * 2 ** round, 5000) * Math.random() : 0;
    const address = this.addresses[this.#connects++ % this.addresses.length]!;
    const link = new Link(this, address, bearer, delay);
    link.onChange = () => {
      if (link.retired) this.#open.delete(link);
      if (this.#link === link) this.onStatus(!link.retired);
    };
    this.#link = link;
    this.#open.add(link);
    return link;
  }

  #connectOutdated(bearer: Bearer, index: number): Link {
    const link = new Link(this, this.addresses[index]!, bearer, 0);
    link.closesWhenIdle = true;
    link.onChange = () => {
      if (!link.retired) return;
      this.#open.delete(link);
      if (this.#outdated.get(bearer.token) === link) this.#outdated.delete(bearer.token);
    };
    this.#outdated.set(bearer.token, link);
    this.#open.add(link);
    return link;
  }

  /**
   * Queues a method behind the earlier ones of its entity, so that it cannot overtake their
   * retries.
   */
  enter(method: string, key: string, fitsSocket: boolean): Place | undefined {
    if (!key || this.queries.has(method)) return undefined;
    const entity = `${method.slice(0, method.lastIndexOf("."))}/${key}`;
    const lane =
      this.#lanes.get(entity) ??
      new Lane(
        (bearer) => this.#find(bearer),
        () => this.#lanes.delete(entity),
      );
    this.#lanes.set(entity, lane);
    return lane.enter(fitsSocket);
  }

  renew() {
    this.#link?.renew();
  }

  /** Lets the calls finish under their claims. The next link connects at once, to the same node. */
  replaceLink() {
    const link = this.#link;
    if (!link || link.retired) return;
    this.#link = undefined;
    this.#connects--;
    link.retire();
  }

  close() {
    for (const link of this.#open) link.close();
    this.#link = undefined; // The next user connects at once.
  }
}
