import { randomToken } from "../common/json.js";
import { clearTimeout, setImmediate, setTimeout } from "../common/timers.js";
import { type Allowance, Link, type LinkOwner } from "./link.js";
import type { Monitor } from "./monitor.js";
import { type Bearer, sharingKey } from "./token.js";

// Times are in milliseconds.
const maxConnectWait = 1000; // after which calls take HTTP until the socket is open
const minReconnectDelay = 250;
const maxReconnectDelay = 30_000;

interface Pooled {
  link: Link;
  /** Is set while calls wait for the link's handshake. */
  connecting?: Promise<void>;
}

/** What the pool knows about one address. */
interface Slot {
  /** By `sharingKey` their token. */
  links: Map<string, Pooled>;
  /** The handshakes that have failed in a row, and when to try the next. */
  failures: number;
  reconnectAt: number;
}

/**
 * A backend's sockets, one per address and token. It need not know why a handshake fails: until one
 * succeeds, calls take HTTP, which either works or reports the cause.
 *
 * Invariant: it hands out only links that are open, and have room.
 */
export class Pool implements LinkOwner {
  readonly client = randomToken();
  readonly backend = true;
  connection: string | undefined;
  #slots: Slot[];

  constructor(
    readonly connect: LinkOwner["connect"],
    private readonly addresses: string[],
    private readonly monitors: Monitor[],
  ) {
    this.#slots = addresses.map(() => ({ links: new Map(), failures: 0, reconnectAt: 0 }));
  }

  schedule(flush: () => void) {
    setImmediate(flush);
  }

  /** Returns the link to an address, or else starts to connect if that is due. */
  link(index: number, allowance: Allowance, bearer: Bearer): Link | undefined {
    const slot = this.#slots[index]!;
    const link = slot.links.get(sharingKey(bearer))?.link;
    if (link?.greeted) link.retireIfThawed();
    if (link && !link.retired) return link.hasRoom(allowance) ? link : undefined;
    if (performance.now() >= slot.reconnectAt) this.#reconnect(slot, index, bearer);
    return undefined;
  }

  /** Returns the end of a handshake that is worth waiting for. */
  connecting(index: number, bearer: Bearer): Promise<void> | undefined {
    return this.#slots[index]!.links.get(sharingKey(bearer))?.connecting;
  }

  has(index: number, bearer: Bearer): boolean {
    return this.#slots[index]!.links.has(sharingKey(bearer));
  }

  close() {
    for (const { links } of this.#slots) {
      for (const { link } of links.values()) link.close();
    }
  }

  #reconnect(slot: Slot, index: number, bearer: Bearer) {
    const link = new Link(this, this.addresses[index]!, bearer, 0, this.monitors[index]);
    const pooled = { link };
    const name = sharingKey(bearer);
    const stopWaiting = slot.failures === 0 ? holdCalls(pooled) : undefined;
    slot.links.set(name, pooled);
    link.onChange = () => {
      if (link.retired && slot.links.get(name) === pooled) slot.links.delete(name);
      stopWaiting?.();
      if (link.greeted) {
        slot.failures = 0;
      } else {
        const delay = Math.min(minReconnectDelay * 2 ** slot.failures++, maxReconnectDelay);
        slot.reconnectAt = performance.now() + delay;
      }
    };
  }
}

/** Makes calls wait until the result is called, so that a burst does not open a connection each. */
function holdCalls(pooled: Pooled): () => void {
  let resume!: () => void;
  pooled.connecting = new Promise((resolve) => {
    resume = resolve;
  });
  const release = () => {
    clearTimeout(timer);
    pooled.connecting = undefined;
    resume();
  };
  const timer = setTimeout(release, maxConnectWait);
  return release;
}
