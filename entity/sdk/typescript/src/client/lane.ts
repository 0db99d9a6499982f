import type { Link } from "./link.js";
import type { Bearer } from "./token.js";

const maxPipelined = 128;

/**
 * The unfinished calls of one entity on an ordered socket. A call need not wait for the answers to
 * earlier ones, because the node skips it if one of those fails.
 *
 * Invariant: the first `#sent` calls are in flight, in their order, and on one link if they are
 * several. Any later one that is in flight will be skipped.
 */
export class Lane {
  #places: Place[] = [];
  #sent = 0;
  #link: Link | undefined; // on which the next call may follow; absent after a failure

  constructor(
    /** Returns the link that would take a call with this token, if there is one. */
    private readonly linkOf: (bearer: Bearer) => Link | undefined,
    private readonly onEmpty: () => void,
  ) {}

  enter(fitsSocket: boolean): Place {
    const place = new Place(this, fitsSocket);
    this.#places.push(place);
    return place;
  }

  /** Whether the next call follows unanswered ones. */
  get isBusy(): boolean {
    return this.#sent > 0;
  }

  maySend(place: Place): boolean {
    if (this.#places[this.#sent] !== place) return false;
    if (!this.isBusy) return true;
    const link = this.#link;
    if (!link || link.retired || !place.fitsSocket || this.#sent >= maxPipelined) return false;
    // A call with other claims takes another link, where nothing would keep it behind these.
    return !place.bearer || this.linkOf(place.bearer) === link;
  }

  /** Records that the next call is in flight on a link, or else over HTTP. */
  sent(link: Link | undefined) {
    this.#sent++;
    this.#link = link;
    this.#wakeNext();
  }

  failed(place: Place) {
    const index = this.#places.indexOf(place);
    if (index < 0 || index >= this.#sent) return;
    this.#sent = index;
    this.#link = undefined;
  }

  leave(place: Place) {
    const index = this.#places.indexOf(place);
    this.#places.splice(index, 1);
    if (index < this.#sent) this.#sent--;
    if (this.#places.length === 0) this.onEmpty();
    this.#wakeNext();
  }

  #wakeNext() {
    const next = this.#places[this.#sent];
    if (next && this.maySend(next)) next.wake?.();
  }
}

/** One call's place in its lane. Always call `done`, once. */
export class Place {
  wake: (() => void) | undefined;
  /** The token of the call's attempt, once that is known. */
  bearer: Bearer | undefined;

  constructor(
    readonly lane: Lane,
    readonly fitsSocket: boolean,
  ) {}

  /** Is absent if the call may be sent now. */
  get ready(): Promise<void> | undefined {
    if (this.lane.maySend(this)) return undefined;
    return new Promise((resolve) => {
      this.wake = resolve;
    });
  }

  done() {
    this.lane.leave(this);
  }
}
