// What the hooks of one client share.
import { type Client, callersOfClient, nodesOf } from "../client/client.js";
import type { Nodes } from "../client/nodes.js";
import type { Callers } from "../client/token.js";
import { isOutage, type Target, Watcher } from "../client/watch.js";
import type { CallError } from "../common/errors.js";

/** What `useQuery` and `useFind` return. */
export interface QueryState<T> {
  /** The latest result. An outage or a failure keeps it, but the statuses 401, 403 and 404 do not. */
  data: T | undefined;
  /**
   * Is false while `data` is current. Otherwise nothing has arrived yet, the cluster cannot be
   * reached or is overloaded, or the query was refused or has thrown. The hook recovers by itself.
   */
  stale: false | "loading" | "unavailable" | "failed";
  /** Why it is "unavailable" or has "failed". */
  error: CallError | undefined;
  /** Whether `stale` is "loading". */
  loading: boolean;
}

export const loadingState: QueryState<never> = {
  data: undefined,
  stale: "loading",
  error: undefined,
  loading: true,
};

// Times are in milliseconds.
const maxHidden = 300; // for which guesses may hide newer results before a rebase begins
const maxRebase = 1000; // for which that may hold calls back

/** Waits, up to `maxRebase`, until no call with a guess is in flight. The result then has all earlier ones, and no other. */
interface Rebase {
  earlier: Set<Guess>;
  done: Promise<void>;
  finish(): void;
}

/** An optimistic change of an entry's data. */
export interface Guess {
  apply(data: any): any;
  confirmed: boolean;
}

/**
 * One watch, for all hooks with its target.
 *
 * Invariant: while there are guesses, they apply to the data from before the first. A newer result
 * may contain their writes already, which would then show twice. In a stream of calls, such as a drag,
 * a Rebase lets the edits of others through.
 */
export class Entry {
  state: QueryState<any> = loadingState;
  readonly listeners = new Set<() => void>();
  readonly watcher: Watcher;
  #actual: QueryState<any> = loadingState;
  #guesses: Guess[] = [];
  #beforeGuesses: unknown;
  #basedAt = 0;
  #rebase: Rebase | undefined;

  constructor(
    { nodes, callers }: Store,
    readonly target: Target,
  ) {
    this.watcher = new Watcher(nodes, callers, target, () => this.#receive());
  }

  /** Returns what the call of the next guess must wait for, if anything. */
  beforeGuess(): Promise<void> | undefined {
    const hidesResult = this.#guesses.length > 0 && this.#actual.data !== this.#beforeGuesses;
    if (!this.#rebase && hidesResult && performance.now() - this.#basedAt > maxHidden) {
      let release!: () => void;
      const done = new Promise<void>((resolve) => {
        release = resolve;
      });
      const finish = () => {
        clearTimeout(timer);
        this.#rebase = undefined;
        this.#basedAt = performance.now();
        release();
      };
      const timer = setTimeout(finish, maxRebase);
      this.#rebase = { earlier: new Set(this.#guesses), done, finish };
    }
    return this.#rebase?.done;
  }

  #adoptResult() {
    this.#beforeGuesses = this.#actual.data;
    this.#basedAt = performance.now();
  }

  /** It throws what the guess throws. */
  addGuess(guess: Guess) {
    if (this.state.data === undefined) return;
    const data = guess.apply(this.state.data);
    if (this.#guesses.length === 0) this.#adoptResult();
    this.#guesses.push(guess);
    this.#publish(data);
  }

  /** Rolls a guess back, unless it is confirmed. */
  settle(guess: Guess) {
    this.#guesses = this.#guesses.filter((other) => other !== guess || guess.confirmed);
    if (this.#guesses.every(({ confirmed }) => confirmed)) this.#guesses = [];
    const rebase = this.#rebase;
    if (rebase && this.#guesses.every((other) => other.confirmed || !rebase.earlier.has(other))) {
      this.#guesses = this.#guesses.filter(({ confirmed }) => !confirmed);
      this.#adoptResult();
      rebase.finish();
    }
    this.#recompute();
  }

  forget() {
    this.#actual = loadingState;
    this.#recompute();
  }

  #receive() {
    const { result, error } = this.watcher.latest!;
    if (error) {
      const data = [401, 403, 404].includes(error.status) ? undefined : this.#actual.data;
      const stale = isOutage(error, data !== undefined) ? "unavailable" : "failed";
      this.#actual = { data, stale, error, loading: false };
    } else {
      this.#actual = { data: result, stale: false, error: undefined, loading: false };
    }
    this.#recompute();
  }

  #recompute() {
    if (this.#actual.data === undefined) this.#guesses = [];
    let data = this.#guesses.length > 0 ? this.#beforeGuesses : this.#actual.data;
    try {
      for (const guess of this.#guesses) data = guess.apply(data);
    } catch {
      data = this.#actual.data; // the guess has built on one that was rolled back
    }
    this.#publish(data);
  }

  #publish(data: unknown) {
    this.state = { ...this.#actual, data };
    for (const listener of this.listeners) listener();
  }
}

/** Invariant: an entry exists from its first listener until just after its last. */
export class Store {
  readonly entries = new Map<string, Entry>();

  #checking: Promise<void> | undefined;

  constructor(
    readonly nodes: Nodes,
    readonly callers: Callers,
  ) {
    let { user } = nodes;
    nodes.listeners.add(() => {
      if (nodes.user === user) return;
      user = nodes.user;
      for (const entry of this.entries.values()) entry.forget();
    });
  }

  /** Asks for the token again, once for all hooks that mount together. */
  async checkUser() {
    this.#checking ??= this.nodes.session?.recheck();
    queueMicrotask(() => {
      this.#checking = undefined;
    });
    await this.#checking;
  }

  /** Returns the function that undoes it. */
  listen(target: Target, listener: () => void): () => void {
    const entry = this.entries.get(target.line) ?? new Entry(this, target);
    this.entries.set(target.line, entry);
    entry.listeners.add(listener);
    return () => {
      entry.listeners.delete(listener);
      // An effect that runs again keeps its watch.
      queueMicrotask(() => {
        if (entry.listeners.size > 0 || this.entries.get(target.line) !== entry) return;
        this.entries.delete(target.line);
        entry.watcher.close();
      });
    };
  }
}

const stores = new WeakMap<object, Store>();

export function storeOf(client: Client<any>): Store {
  if (!stores.has(client)) stores.set(client, new Store(client[nodesOf], client[callersOfClient]));
  return stores.get(client)!;
}
