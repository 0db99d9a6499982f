// The harness's model of the node's workflow engine. The cases of sdk/conformance keep the two
// alike.
import { AsyncLocalStorage } from "node:async_hooks";
import type { App } from "../app/app.js";
import { CallError, Canceled } from "../common/errors.js";
import { parse, randomToken, stringify } from "../common/json.js";
import { type Scope, shared } from "../common/shared.js";
import { StepAttempt } from "../workflow/attempt.js";
import { type Event, Instance } from "../workflow/instance.js";
import { isWorkflow, type RunStatus, type Workflow } from "../workflow/workflow.js";

const { setTimeout, clearTimeout } = globalThis; // before a test fakes the timers
const maxSkips = 1000;
const maxValue = 1_000_000;
const canceled = { error: { status: 499, detail: "the run was canceled", canceled: true } };

type Outcome = Pick<Event, "value" | "error"> & { invalid?: string; continue?: boolean };

/** A command, and its progress. */
interface Operation {
  op: string;
  timeout_ms?: number;
  attempts?: number;
  backoff_ms?: number;
  shield?: boolean;
  target?: { method?: string; workflow?: string; key: string };
  request?: unknown;
  due: number; // of its timeout or its next attempt
  failures: number;
  stop?: () => void; // set while an attempt runs
  child?: TestRun;
  outcome?: Outcome;
}

/** What runs need from the harness. */
interface Surroundings {
  readonly app: App;
  readonly replay: boolean;
  call(method: string, key: string, request: unknown): Promise<Outcome>;
  /** Delivers the messages that have no delay. */
  deliver(): Promise<void>;
}

/**
 * The runs of one test, and their clock. Invariant: at most one loop drives them, and the clock
 * stands still during it.
 */
export class TestRuns {
  now = Date.now();
  wake = () => {};
  #runs = new Map<string, TestRun>();
  #loop?: Promise<void>;

  constructor(readonly harness: Surroundings) {}

  get(kind: string, id: string): TestRun {
    const workflow = this.harness.app.entity(kind);
    if (!isWorkflow(workflow)) {
      throw new TypeError(
        `the harness does not serve the workflow ${kind}: add it to the option entities`,
      );
    }
    shared.current ??= new AsyncLocalStorage<Scope>();
    if (!this.#runs.has(`${kind} ${id}`)) {
      this.#runs.set(`${kind} ${id}`, new TestRun(this, workflow, id));
    }
    return this.#runs.get(`${kind} ${id}`)!;
  }

  /** Serves a workflow's query, or its method, after which it waits until all runs wait. */
  async serve(run: TestRun, method: string, request?: any): Promise<any> {
    if (method === "Start") run.start(request);
    const status = run.status();
    if (method === "Status") return status;
    if (method === "Result") return run.result();
    if (method === "Retry") throw refusal(501, "the harness cannot retry a run");
    if (method === "Signal") run.signal(request);
    if (method === "Cancel") run.cancel(request?.force);
    await this.#settle();
    return run.status();
  }

  /** Skips from one due time to the next, up to the time `until` or the end of `awaited`. */
  async skip(until: number, awaited?: TestRun) {
    for (let skips = 0; ; skips++) {
      await this.#settle();
      await this.harness.deliver();
      const due = Math.min(
        ...Array.from(this.#runs.values(), (run) => Math.min(...run.pending.map((o) => o.due))),
      );
      if (awaited && (awaited.end || due === Infinity || skips === maxSkips)) return;
      this.now = Math.min(due, until);
      if (due > until) return;
    }
  }

  #settle() {
    this.wake();
    const scope = shared.current?.getStore();
    if (scope instanceof StepAttempt && !scope.ended) return; // the loop waits for this step
    this.#loop ??= Promise.resolve().then(() => this.#drive());
    return this.#loop;
  }

  async #drive() {
    try {
      for (let changed = true; changed; ) {
        changed = false;
        const woken = new Promise((resolve) => {
          this.wake = () => {
            changed = true;
            resolve(undefined);
          };
        });
        for (const run of this.#runs.values()) {
          if (await run.proceed()) changed = true;
        }
        if (!changed && [...this.#runs.values()].some((run) => run.pending.some((o) => o.stop))) {
          await woken;
        }
      }
    } finally {
      this.#loop = undefined;
    }
  }
}

/**
 * One run. Invariant: it has no pending operation once it has an end, which is `invalid` if it has
 * paused.
 */
class TestRun {
  readonly emitted: unknown[] = [];
  pending: Operation[] = [];
  end?: Outcome;
  #started?: number;
  #input?: Outcome; // of a journal that has not begun
  #journal = { seed: "", patches: [] as string[], events: [] as Event[], trace: [] as string[] };
  #instance!: Instance;
  #inbox: { name?: string; value?: unknown }[] = []; // a cancellation has no name
  #cancelRequested = false;

  constructor(
    private readonly runs: TestRuns,
    private readonly workflow: Workflow,
    private readonly id: string,
  ) {}

  start(value: unknown) {
    if (this.#started === undefined) [this.#started, this.#input] = [this.runs.now, { value }];
  }

  signal({ name, value = true }: { name: string; value?: unknown }) {
    const { status } = this.status();
    if (status === "completed" || status === "canceled") {
      throw refusal(412, `the run "${this.id}" is ${status}, so it takes no signals`);
    }
    this.#inbox.push({ name, value });
  }

  cancel(force = false) {
    if (force) {
      this.#finish(canceled);
    } else if (!this.#cancelRequested) {
      this.#inbox.push({});
    }
    this.#cancelRequested = true;
  }

  status(): RunStatus {
    const [started, { events }, { invalid, error } = {}] = [this.#started, this.#journal, this.end];
    if (started === undefined) {
      throw refusal(404, `${this.workflow.kind} has no run "${this.id}": it was not started`);
    }
    const ended = invalid
      ? "paused"
      : error?.canceled
        ? "canceled"
        : error
          ? "failed"
          : "completed";
    const status = this.end ? ended : this.pending.some((o) => o.stop) ? "running" : "waiting";
    const detail = invalid ?? error?.detail ?? this.pending.map((o) => o.op).join(", ");
    return {
      status,
      detail,
      started,
      updated: events.at(-1)?.time ?? started,
      entries: events.length,
      cancel_requested: this.#cancelRequested,
    };
  }

  result(): unknown {
    const { status, detail } = this.status();
    if (!this.end || this.end.invalid) {
      throw refusal(this.end ? 412 : 504, `the run "${this.id}" is ${status}: ${detail}`);
    }
    const { value, error } = this.#reported()!;
    if (error) {
      throw status === "canceled"
        ? new Canceled(error.detail)
        : new CallError(error.detail, "answered", error);
    }
    return value;
  }

  /**
   * Passes one event to the function, or else starts the steps that are due. It reports whether
   * there was an event.
   */
  async proceed(): Promise<boolean> {
    if (this.end) return false;
    if (this.#input) {
      const input = this.#input;
      this.#input = undefined;
      this.#journal = { seed: randomToken(), patches: [], events: [], trace: [] };
      this.#instance = new Instance(this.workflow, this.id, this.#journal);
      await this.#advance(undefined, input);
      return true;
    }
    const used = this.pending.some((o) => o.outcome)
      ? -1
      : this.#inbox.findIndex((item) => this.#deliver(item));
    if (used >= 0) this.#inbox.splice(used, 1);
    const due = this.pending.filter((o) => o.due <= this.runs.now);
    const ready =
      this.pending.find((o) => (o.outcome ??= o.child ? o.child.#reported() : undefined)) ??
      due.find((o) => !o.op.startsWith("step:"));
    if (ready) {
      await this.#advance(ready.op, ready.outcome ?? {});
    } else {
      for (const o of due) this.#attempt(o);
    }
    return ready !== undefined;
  }

  /** Returns the end as a client or a parent gets it. */
  #reported(): Outcome | undefined {
    if (!this.end?.error) return this.end?.invalid ? undefined : this.end;
    const { status, canceled, ...rest } = this.end.error;
    return {
      error: {
        ...rest,
        status: canceled ? 410 : isPermanent(status) && status !== 410 ? status : 500,
      },
    };
  }

  #deliver({ name, value }: { name?: string; value?: unknown }): boolean {
    if (name === undefined && this.pending.some((o) => o.shield)) return false;
    const ended = this.pending.filter(
      (o) => name === undefined || withoutCount(o.op) === `signal:${name}`,
    );
    for (const o of ended) {
      o.stop?.();
      o.child?.cancel();
      o.outcome = name === undefined ? canceled : { value };
    }
    return ended.length > 0;
  }

  async #advance(op: string | undefined, { value, error, invalid }: Outcome) {
    if (invalid) this.#pause(`${op}: ${invalid}`);
    const event = { op, value, error, time: this.runs.now };
    if (Buffer.byteLength(stringify(value ?? null)) > maxValue) {
      this.#pause(`the value of ${op ?? "the input"} exceeds ${maxValue} bytes`);
    }
    this.pending = this.pending.filter((o) => o.op !== op);
    const {
      commands = [],
      patches = [],
      end,
    } = parse(await this.#instance.advance([parse(stringify(event))]));
    if (end?.invalid) this.#pause(end.invalid);
    this.#journal.events.push(event);
    this.#journal.patches.push(...patches);
    this.#journal.trace.push(...traceOf({ commands, end }));
    if (this.runs.harness.replay) await this.#replay();
    for (const command of commands) {
      if (!end?.error && !this.end) await this.#begin(command);
    }
    if (end) this.#finish(end);
  }

  /** Goes on with a new instance, as after a crash. */
  async #replay() {
    const { events, trace } = this.#journal;
    this.#instance = new Instance(this.workflow, this.id, this.#journal);
    const again = traceOf(parse(await this.#instance.advance(parse(stringify(events)))));
    for (let i = 0; i < Math.max(trace.length, again.length); i++) {
      if (trace[i] === again[i]) continue;
      this.#pause(
        `the function is not deterministic: it reached ${trace[i] ?? "nothing"}, ` +
          `but ${again[i] ?? "nothing"} in a replay; use only its input and what run returns`,
      );
    }
  }

  async #begin(command: Operation) {
    const { op, target, request, timeout_ms = Infinity } = command;
    if (
      op.startsWith("signal:") &&
      this.pending.some((o) => withoutCount(o.op) === withoutCount(op))
    ) {
      this.#pause(
        `the function already waits for ${withoutCount(op)}; ` +
          "a wait that has lost a race goes on, so keep it and await it again",
      );
    }
    const o = {
      ...command,
      failures: 0,
      due: this.runs.now + (op.startsWith("step:") ? 0 : timeout_ms),
    };
    this.pending.push(o);
    if (target?.workflow) {
      o.child = this.runs.get(target.workflow, target.key);
      o.child.start(request);
    }
    if (target?.method) {
      // A call to another run must not wait for the loop either.
      const scope = new StepAttempt(op, 1, async () => {});
      o.outcome = await shared.current!.run(scope, () =>
        this.runs.harness.call(target.method!, target.key, request),
      );
    }
  }

  #attempt(o: Operation) {
    const { op, timeout_ms = 300_000, attempts, backoff_ms } = o;
    const attempt = new StepAttempt(
      `${this.#journal.seed}:${op}`,
      o.failures + 1,
      async (event) => void this.emitted.push(parse(event)),
    );
    const stop = () => {
      o.stop = undefined;
      clearTimeout(timer);
      if (!attempt.ended) attempt.cancel();
    };
    o.stop = stop;
    const finish = (outcome: Outcome) => {
      if (o.stop !== stop) return;
      stop();
      const first = backoff_ms || 100;
      if (!outcome.error || isPermanent(outcome.error.status) || ++o.failures >= (attempts || 12)) {
        o.outcome = outcome;
      } else {
        o.due =
          this.runs.now + Math.min(first * 2 ** (o.failures - 1), Math.max(64 * first, 60_000));
      }
      this.runs.wake();
    };
    const timer = setTimeout(finish, Math.min(timeout_ms, 2 ** 31 - 1), {
      error: { status: 504, detail: `the step has not returned within ${timeout_ms} ms` },
    });
    o.due = Infinity;
    void this.#instance.attempt(op, attempt).then((reply) => finish(parse(reply!)));
  }

  #pause(invalid: string): never {
    this.#finish({ invalid });
    throw refusal(412, `${this.workflow.kind} "${this.id}" is paused: ${invalid}`);
  }

  #finish(end: Outcome) {
    for (const o of this.pending.splice(0)) o.stop?.();
    if (end.continue) {
      this.#input = end;
    } else {
      this.end ??= end;
    }
  }
}

/** Returns what must be the same in each execution. */
function traceOf({ commands = [], end }: { commands?: Operation[]; end?: Outcome }): string[] {
  return commands
    .map(({ op, target }) => (target ? `${op} to ${stringify(target)}` : op))
    .concat(end ? `the end ${stringify(end)}` : []);
}

function withoutCount(op: string): string {
  return op.slice(0, op.lastIndexOf(":"));
}

function isPermanent(status: number): boolean {
  return status < 499 && ![408, 421, 429].includes(status);
}

function refusal(status: number, detail: string): CallError {
  return new CallError(detail, "answered", { status });
}
