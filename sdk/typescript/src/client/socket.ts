import { randomToken } from "../common/json.js";
import { Lane, type Place } from "./lane.js";
import { Link, type LinkOwner } from "./link.js";
import type { Bearer, Session } from "./token.js";

/** The class WebSocket of a browser, of Node.js or of the package ws. */
export type SocketConstructor = new (url: string) => { send(text: string): void; close(): void };

/**
 * A browser's socket across reconnects, which keeps the order of each entity's methods. At most one
 * of its links takes new operations.
 */
export class Socket implements LinkOwner {
  readonly backend = false;
  readonly client = randomToken();
  connection: string | undefined;
  /** The names that are known to be queries. */
  readonly queries = new Set<string>();
  #link: Link | undefined;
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

  /** Returns the current link, which may still be connecting. */
  link(bearer: Bearer): Link {
    if (!this.#link || this.#link.retired) {
      this.#failures = this.#link?.hasWorked === false ? this.#failures + 1 : 0;
      const round = Math.floor(this.#failures / this.addresses.length);
      const delay = this.#link ? Math.min(200 * 2 ** round, 5000) * Math.random() : 0;
      const link = new Link(
        this,
        this.addresses[this.#connects++ % this.addresses.length]!,
        bearer,
        delay,
      );
      link.onChange = () => {
        if (link.retired) this.#open.delete(link);
        if (this.#link === link) this.onStatus(!link.retired);
      };
      this.#link = link;
      this.#open.add(link);
    }
    return this.#link;
  }

  /**
   * Queues a method behind the earlier ones of its entity, so that it cannot overtake their
   * retries.
   */
  enter(method: string, key: string, fitsSocket: boolean): Place | undefined {
    if (!key || this.queries.has(method)) return undefined;
    const entity = `${method.slice(0, method.lastIndexOf("."))}/${key}`;
    const lane = this.#lanes.get(entity) ?? new Lane(() => this.#lanes.delete(entity));
    this.#lanes.set(entity, lane);
    return lane.enter(fitsSocket);
  }

  renew() {
    this.#link?.renew();
  }

  close() {
    for (const link of this.#open) link.close();
    this.#link = undefined; // The next user connects at once.
  }
}
