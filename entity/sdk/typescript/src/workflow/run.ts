import { type Duration, milliseconds } from "../common/duration.js";
import { EffectError } from "../common/errors.js";
import { rejectOptions } from "../common/options.js";
import { shared } from "../common/shared.js";
import type {
  BranchHandle,
  BranchOutcome,
  ChildOptions,
  OperationOptions,
  StepOptions,
  Workflow,
  WorkflowRun,
} from "../types/workflow.js";
import { StepAttempt } from "./attempt.js";
import { Branch, unwrap } from "./branch.js";
import { winnerOf, withOutcomes } from "./group.js";
import type { Instance } from "./instance.js";
import { Operation, type StepFunction } from "./operation.js";
import { Continuation } from "./outcome.js";

type BranchFunction = (run: WorkflowRun) => any;

/** What the function awaits once its run has paused. */
const never = () => new Promise<never>(() => {});

/**
 * The argument of a workflow's function, or of one of its branches. A mistake in its use pauses the
 * run and throws nothing, because the function would compensate for what a deploy can fix.
 */
export class Run implements WorkflowRun {
  readonly id: string;
  #instance: Instance;
  #own: Branch;

  constructor(branch: Branch) {
    this.#own = branch;
    this.#instance = branch.instance;
    this.id = branch.instance.id;
  }

  get caller() {
    return this.#instance.caller;
  }

  step(name: string, fn: StepFunction, options?: StepOptions) {
    const { timeout, attempts, backoff, ...rest } = options ?? {};
    return this.#begin("step", name, rest, (operation) => {
      if (typeof fn !== "function") throw new TypeError("want a name and a function");
      if (attempts !== undefined && !(Number.isSafeInteger(attempts) && attempts >= 1)) {
        throw new RangeError("attempts: want an integer from 1");
      }
      if ((milliseconds(timeout) ?? 1) <= 0) throw new RangeError("timeout: want more than 0");
      operation.fn = fn;
      operation.needsAwait = true;
      return { timeout_ms: milliseconds(timeout), attempts, backoff_ms: milliseconds(backoff) };
    });
  }

  call(
    name: string,
    callee: string | Workflow,
    key: string | null | undefined,
    ...[request, options]: [unknown?, ChildOptions?]
  ) {
    const { join, ...rest } = options ?? {};
    return this.#begin("call", name, rest, (operation) => {
      if (typeof callee === "string" && callee.includes(".")) {
        if (typeof key !== "string") throw new TypeError("want the entity's key, as a string");
        rejectOptions("a call of a method", { join });
        return { target: { method: callee, key }, request };
      }
      if (typeof (key ?? "") !== "string") {
        throw new TypeError("want the child's id before its input, or null for a unique one");
      }
      operation.needsAwait = true;
      const workflow = typeof callee === "string" ? callee : callee.kind;
      return { target: { workflow, key: key ?? undefined }, request, join };
    });
  }

  sleep(name: string, duration: Duration, options?: OperationOptions) {
    return this.#begin("sleep", name, options ?? {}, (operation) => {
      operation.needsAwait = true;
      if (duration === undefined) throw new TypeError("want a name and a duration");
      return { timeout_ms: milliseconds(duration) };
    });
  }

  signal(name: string, options?: OperationOptions & { timeout?: Duration; withCaller?: boolean }) {
    const { timeout, withCaller, ...rest } = options ?? {};
    return this.#begin("signal", name, rest, (operation) => {
      operation.withCaller = withCaller;
      // Otherwise its branch would win a race without a signal.
      operation.needsAwait = operation.branch.parent !== undefined;
      return { timeout_ms: milliseconds(timeout) };
    });
  }

  closeInbox() {
    return this.#begin("close", "inbox", { shield: true }, () => ({}));
  }

  branch(fn: BranchFunction, options?: { shield?: boolean }): BranchHandle {
    const { shield, ...unknown } = options ?? {};
    const parent = this.#enterWith("branch", [fn], unknown);
    if (!parent) return { result: never, cancel: never };
    const branch = new Branch(this.#instance, parent, parent.nextName("branch"), Boolean(shield));
    const noteUnread = () => {
      const value = branch.outcome!.status === "completed" ? branch.outcome!.value : undefined;
      if (value === undefined) {
        this.#instance.unread.delete(branch); // it has used its signal itself, if it has one
      } else if (value === branch.onlyOperation?.signalValue) {
        this.#instance.unread.add(branch);
      }
    };
    void branch.start(() => fn(new Run(branch)), noteUnread);
    return { result: () => this.#result(branch), cancel: () => this.#cancel(branch) };
  }

  async #result(branch: Branch) {
    const waiter = this.#enter("branch(…).result", this.#instance.root);
    if (!waiter) return never();
    if (!branch.hasEnded) {
      // A branch cannot end before its own children anyway.
      await waiter.join("branch.result", branch.ended, !waiter.contains(branch)).catch((error) => {
        this.#instance.unread.add(branch);
        throw error;
      });
    }
    branch.observed = true;
    this.#instance.unread.delete(branch);
    waiter.use(branch);
    return unwrap(branch.outcome!);
  }

  async #cancel(branch: Branch) {
    const waiter = this.#enter("branch(…).cancel", this.#instance.root);
    if (!waiter) return never();
    if (branch.contains(waiter)) this.#instance.invalid("a branch cancels itself; return instead");
    branch.observed = true;
    branch.cancel();
    const outcome = await waiter.join("branch.cancel", branch.ended);
    if (outcome.status !== "failed") return;
    waiter.use(branch);
    throw outcome.error;
  }

  async race(functions: Record<string, BranchFunction>): Promise<any> {
    const names = Array.isArray(functions) ? [] : Object.keys(functions ?? {});
    const parent = this.#enterWith("race", Object.values(functions ?? {}));
    if (names.length === 0) {
      this.#instance.invalid("run.race: want functions by name, such as { idle: (r) => … }");
    }
    if (!parent || names.length === 0) return never();

    const prefix = parent.nextName("race");
    const branches = names.map((name) => new Branch(this.#instance, parent, `${prefix}/${name}`));
    const settled: Branch[] = [];
    for (const [i, branch] of branches.entries()) {
      branch.observed = true;
      branch.signals = [];
      const onSettled = () => {
        settled.push(branch);
        cancelOthers(branches, settled[0]!);
      };
      void branch.start(() => functions[names[i]!]!(new Run(branch)), onSettled);
    }
    await parent.joinGroup("run.race", Promise.all(branches.map((branch) => branch.ended)));

    const winner = winnerOf(settled);
    const winning = branches.indexOf(winner);
    parent.use(winner);
    const { status, value, error } = winner.outcome!;
    if (status !== "completed") throw withOutcomes(parent, error, branches, names);
    const losers = branches
      .map((branch, i) => [names[i], loserOf(branch)])
      .filter((_, i) => i !== winning);
    // The function gets the losers' signals here, so they must not return to the inbox too.
    for (const kept of this.#instance.unread) {
      const isInLoser = branches.some((branch, i) => i !== winning && branch.contains(kept));
      if (isInLoser) this.#instance.unread.delete(kept);
    }
    return { name: names[winning], value, losers: Object.fromEntries(losers) };
  }

  async all(
    functions: readonly BranchFunction[],
    options?: { concurrency?: number },
  ): Promise<any> {
    const { concurrency = Infinity, ...unknown } = options ?? {};
    if (!Array.isArray(functions) || !(concurrency >= 1)) {
      this.#instance.invalid("run.all: want an array of functions, and a concurrency from 1");
      return never();
    }
    const parent = this.#enterWith("all", functions, unknown);
    if (!parent) return never();
    return parent.joinGroup("run.all", runAll(parent, [...functions], concurrency));
  }

  now() {
    this.#enter("now");
    return this.#instance.readClock();
  }

  random() {
    this.#enter("random");
    return Number(this.#instance.draw().readBigUInt64BE() >> 11n) / 2 ** 53;
  }

  uuid() {
    this.#enter("uuid");
    const bytes = this.#instance.draw();
    bytes[6] = (bytes[6]! & 0x0f) | 0x40;
    bytes[8] = (bytes[8]! & 0x3f) | 0x80;
    return bytes.toString("hex", 0, 16).replace(/(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-");
  }

  patched(name: string) {
    return this.#enter("patched") !== undefined && this.#instance.patched(name);
  }

  setProgress(value: unknown) {
    if (this.#enter("setProgress")) this.#instance.setProgress(value ?? null);
  }

  continueAsNew(value?: unknown) {
    if (this.#enter("continueAsNew")?.parent) {
      this.#instance.invalid(
        "run.continueAsNew was used in a branch; return to the function first",
      );
    }
    this.#instance.wantsToContinue = true;
    return Promise.resolve(new Continuation(value) as never);
  }

  /** `describe` returns the members of the command that depend on its type. */
  #begin(
    type: string,
    name: string,
    { shield = false, key, ...unknown }: OperationOptions,
    describe: (operation: Operation) => object,
  ): Promise<any> {
    const branch = this.#enter(type);
    if (!branch) return never();
    const op = this.#instance.nextOp(type, name, key);
    const operation = new Operation(branch, op, name, shield);
    try {
      rejectOptions(`run.${type}`, unknown);
      if (!["undefined", "string", "number", "bigint"].includes(typeof key)) {
        throw new TypeError("key: want a string or a number");
      }
      const members = describe(operation);
      branch.checkWaitIsAlone(op, operation.isWait);
      this.#instance.begin(operation, {
        type: !shield && branch.isCanceled ? "refuse" : "begin",
        op,
        branch: branch.path || undefined,
        ...members,
        shield: Boolean(shield) || branch.isShielded || undefined,
      });
    } catch (error) {
      this.#instance.invalid(`${op}: ${(error as Error).message}`);
    }
    return operation.promise;
  }

  /**
   * Checks the caller of a method, and returns its branch, or undefined if the function cannot go
   * on. A branch may use the `run` of any branch around it.
   */
  #enter(method: string, outermost = this.#own): Branch | undefined {
    const scope = shared.current!.getStore();
    if (scope instanceof StepAttempt) {
      scope.invalid = `run.${method} was used inside a step; use it before or after the step`;
      throw new EffectError(scope.invalid);
    }
    const isInside = scope instanceof Branch && !scope.hasEnded && outermost.contains(scope);
    const branch = isInside ? scope : this.#own;
    if (!this.#instance.isReacting) {
      this.#instance.invalid(
        `run.${method} was used after awaiting something that is no operation of the run; ` +
          "move timers and I/O into a step",
      );
    } else if (branch.hasEnded) {
      this.#instance.invalid(`run.${method} was used after its branch has ended; await it there`);
    }
    return this.#instance.hasEnded ? undefined : branch;
  }

  /** Is #enter for a method that opens branches. */
  #enterWith(method: string, functions: readonly unknown[], unknown = {}): Branch | undefined {
    try {
      rejectOptions(`run.${method}`, unknown);
      if (functions.some((fn) => typeof fn !== "function")) {
        throw new TypeError(`run.${method}: want functions such as (r) => r.step(…), not promises`);
      }
    } catch (error) {
      this.#instance.invalid((error as Error).message);
    }
    return this.#enter(method);
  }
}

/** Its `error` is not enumerable, so that the result of a race is JSON, which a run can return. */
function loserOf({ outcome, signals }: Branch): object {
  const loser = { ...outcome, signals };
  return "error" in loser ? Object.defineProperty(loser, "error", { enumerable: false }) : loser;
}

function cancelOthers(branches: Iterable<Branch>, except: Branch) {
  for (const branch of branches) {
    if (branch !== except) branch.cancel();
  }
}

async function runAll(parent: Branch, functions: BranchFunction[], concurrency: number) {
  const prefix = parent.nextName("all");
  const values: unknown[] = [];
  const started: Branch[] = [];
  const open = new Set<Branch>();
  let failure: BranchOutcome | undefined; // the first, but a real error replaces a cancellation
  let next = 0;

  const check = (branch: Branch) => {
    const { status } = branch.outcome!;
    if (status === "completed" || failure?.status === "failed" || failure?.status === status)
      return;
    failure = branch.outcome;
    cancelOthers(open, branch);
  };
  const work = async () => {
    while (next < functions.length && !failure) {
      const i = next++;
      const branch = new Branch(parent.instance, parent, `${prefix}/${i}`);
      branch.observed = true;
      open.add(branch);
      started.push(branch);
      void branch.start(
        () => functions[i]!(new Run(branch)),
        () => check(branch),
      );
      values[i] = (await branch.ended).value;
      open.delete(branch);
      parent.use(branch);
      check(branch); // one of its own branches may have failed it
    }
  };
  await Promise.all(Array.from({ length: Math.min(concurrency, functions.length) }, work));
  if (failure) throw withOutcomes(parent, failure.error, started);
  return values;
}
