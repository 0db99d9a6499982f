import { Canceled, isError } from "../common/errors.js";
import { type Scope, shared } from "../common/shared.js";
import type { BranchOutcome, NamedOutcome, TakenSignal } from "../types/workflow.js";
import type { Instance } from "./instance.js";
import type { Operation } from "./operation.js";

/** Guards each point where version 0.3 let a cancellation hide another outcome. */
export const outcomesPatch = "mesh-outcomes";

/**
 * A concurrent part of a run, and the scope of its tasks. The root is the workflow's function.
 *
 * Invariant: it ends only after its function, its operations and its children have ended.
 */
export class Branch implements Scope {
  readonly returned = true;
  readonly path: string;
  /** Those without an event. */
  readonly operations = new Set<Operation>();
  /** Those that have not ended. */
  readonly children = new Set<Branch>();
  /** Its waits for other branches. Each function interrupts one, if a cancellation can. */
  readonly joins = new Set<() => void>();
  /** Its operations that have failed before anything has awaited them. */
  readonly unawaitedFailures: Operation[] = [];
  /** Has the `eventCount` at the start of each `race` or `all` that has not ended. */
  readonly groupsBegunAt: number[] = [];
  /** Set once its function has settled, and final once it has ended. */
  outcome?: BranchOutcome;
  hasEnded = false;
  /** Resolves once it has ended. */
  readonly ended: Promise<BranchOutcome>;
  /** Whether the function has asked for its outcome. */
  observed = false;
  /** Whether an operation was canceled in it, or in a branch whose result it has used. */
  interrupted = false;
  /** The same for the failure of a shielded operation. */
  shieldFailed = false;
  /** The outcomes of each `race` and `all` that has thrown in it. */
  nested: NamedOutcome[] = [];
  /** If set, it collects the signals that it and its children take. */
  signals?: TakenSignal[];
  /** Its operation, for as long as it has had only one. */
  onlyOperation?: Operation;
  #operationCount = 0;
  #opened = 0;
  #canceled = false;
  #failedChildren: Branch[] = []; // whose errors nobody had asked for when they ended
  #resolve!: (outcome: BranchOutcome) => void;

  constructor(
    readonly instance: Instance,
    readonly parent?: Branch,
    name = "",
    readonly shield = false,
  ) {
    this.path = parent?.path ? `${parent.path}/${name}` : name;
    parent?.children.add(this);
    this.ended = new Promise((resolve) => {
      this.#resolve = resolve;
    });
  }

  /** Whether the function has canceled it. The node knows whether the whole run is. */
  get isCanceled(): boolean {
    return this.#canceled || (!this.shield && (this.parent?.isCanceled ?? false));
  }

  get isShielded(): boolean {
    return this.shield || (this.parent?.isShielded ?? false);
  }

  get isEmpty(): boolean {
    return this.operations.size + this.children.size === 0;
  }

  contains(other: Branch | undefined): boolean {
    return other !== undefined && (other === this || this.contains(other.parent));
  }

  /** Returns the name of its next `branch`, `race` or `all`. */
  nextName(kind: string): string {
    return `${kind} ${++this.#opened}`;
  }

  add(operation: Operation) {
    this.operations.add(operation);
    this.onlyOperation = ++this.#operationCount === 1 ? operation : undefined;
  }

  /** Notes that it depends on the result of another branch. */
  use(other: Branch) {
    this.interrupted ||= other.interrupted;
    this.shieldFailed ||= other.shieldFailed;
  }

  noteSignal(signal: TakenSignal) {
    this.signals?.push(signal);
    this.parent?.noteSignal(signal);
  }

  /** One of its promises may fail while its function awaits another. */
  absorb(error: unknown, isRejection: boolean) {
    if (isRejection) this.instance.log("a promise that nothing awaits", error);
    return isRejection;
  }

  /** Runs its function, and calls `onSettled` directly after that. */
  async start(fn: () => unknown, onSettled?: () => void) {
    try {
      this.outcome = { status: "completed", value: await shared.current!.run(this, fn) };
      const forgotten = this.#forgotten();
      if (forgotten) {
        this.instance.invalid(
          `the function has returned, but never awaited ${forgotten}; await it`,
        );
      }
    } catch (error) {
      this.outcome = isError(error, "Canceled")
        ? { status: "canceled", error }
        : { status: "failed", error };
    }
    onSettled?.();
    if (!this.isEmpty) this.cancel();
    this.instance.endWhenEmpty(this);
  }

  /** Names work that its function has asked for, and that would vanish with its return. */
  #forgotten(): string | undefined {
    const unawaited = [...this.operations, ...this.unawaitedFailures].find((o) => o.isForgotten);
    if (unawaited || this.isCanceled) return unawaited?.op;
    // What began since the latest event could never start, even if some stray task awaits it.
    const { eventCount } = this.instance;
    const unstarted = [...this.operations].find((o) => o.needsAwait && o.beganAt === eventCount);
    if (unstarted && !unstarted.shield) return unstarted.op;
    return this.groupsBegunAt.includes(eventCount) ? "run.all or run.race" : undefined;
  }

  cancel() {
    if (this.#canceled || this.hasEnded) return;
    this.#canceled = true;
    const ops = [];
    for (const branch of this.#exposed()) {
      for (const { op, shield, isOneWay } of branch.operations) {
        if (!shield && !isOneWay) ops.push(op);
      }
      for (const interrupt of branch.joins) interrupt();
    }
    this.instance.command({ type: "cancel", branch: this.path || undefined, ops });
  }

  /** Yields the branches that its cancellation reaches. */
  *#exposed(): Generator<Branch> {
    yield this;
    for (const child of this.children) {
      if (!child.shield) yield* child.#exposed();
    }
  }

  /** Ends it. The error of a child that nobody has asked for would otherwise vanish. */
  end() {
    this.hasEnded = true;
    const failed = this.#failedChildren.find((child) => !child.observed);
    const { status } = this.outcome!;
    if (
      failed &&
      (status === "completed" || (status === "canceled" && this.instance.patched(outcomesPatch)))
    ) {
      this.outcome = failed.outcome;
      this.use(failed);
    }
    if (this.parent) {
      this.parent.children.delete(this);
      if (this.outcome!.status === "failed" && !this.observed)
        this.parent.#failedChildren.push(this);
    }
    this.#resolve(this.outcome!);
  }

  /** Waits for the branches of a `race` or an `all`. */
  async joinGroup<T>(what: string, branches: Promise<T>): Promise<T> {
    const { eventCount } = this.instance;
    this.groupsBegunAt.push(eventCount);
    try {
      return await this.join(what, branches);
    } finally {
      this.groupsBegunAt.splice(this.groupsBegunAt.indexOf(eventCount), 1);
    }
  }

  /** Waits for other branches. With `interruptible`, its own cancellation ends the wait. */
  join<T>(what: string, others: Promise<T>, interruptible = false): Promise<T> {
    this.checkWaitIsAlone(what);
    return new Promise<T>((resolve, reject) => {
      const interrupt = () => {
        if (!interruptible) return;
        this.joins.delete(interrupt);
        reject(new Canceled("the branch was canceled"));
      };
      this.joins.add(interrupt);
      others.finally(() => this.joins.delete(interrupt)).then(resolve, reject);
      if (this.isCanceled) interrupt();
    });
  }

  /**
   * Pauses the run if a sleep or a wait for a signal is pending beside `what`, or with `isWait`, if
   * anything is. JavaScript does not tell who has lost a Promise.race, so the loser would go on.
   */
  checkWaitIsAlone(what: string, isWait = false) {
    const [first] = this.operations; // a wait is always alone
    const other = first?.op ?? (this.joins.size > 0 ? "a wait for a branch" : undefined);
    if (!other || !(isWait || first?.isWait)) return;
    this.instance.invalid(
      `${what} runs beside ${other} in one branch, where a sleep or a signal must be alone; ` +
        "use run.race or run.all instead of Promise.race or Promise.all",
    );
  }
}

/** Returns the value of an outcome, or throws its error. */
export function unwrap(outcome: BranchOutcome): any {
  if (outcome.status !== "completed") throw outcome.error;
  return outcome.value;
}
