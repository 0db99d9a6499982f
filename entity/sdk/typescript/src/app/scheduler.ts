import { setImmediate } from "../common/timers.js";

// A turn starts tasks until they have taken its slice, in milliseconds. That is as long as other
// code has kept them waiting, within these bounds, so that they get a share of a busy event loop.
const minSlice = 2;
const maxSlice = 50;

const { nextTick } = process; // before a test fakes it
const resolved = Promise.resolve();

/** Something that runs a handler's code: the start of a call, or the answer to its request. */
export type Task = () => void;

/**
 * "nested" tasks hold up a running handler, so they go first. "large" calls take long to parse, so
 * they go last, but every second turn.
 */
export type Lane = "nested" | "call" | "large";

/**
 * Runs tasks in short turns. A turn has the tasks and the microtasks that they trigger, and never
 * returns to the event loop, so other callbacks do not count against it. Between two turns, the
 * process writes its results, and reads pings and cancellations.
 *
 * Invariant: after `run`, a turn is open or scheduled for as long as a task is queued.
 */
export class Scheduler {
  #lanes: Record<Lane, Task[]> = { nested: [], call: [], large: [] };
  #state: "idle" | "in turn" | "yielding" = "idle";
  #sliceEnd = 0;
  #beganInRead = false;
  #turns = 0;
  #largeIsDue = false;

  /** onTurnEnd is called when the tasks of a turn have done all that they can without I/O. */
  constructor(private readonly onTurnEnd: () => void) {}

  get isInTurn(): boolean {
    return this.#state === "in turn";
  }

  add(lane: Lane, task: Task) {
    this.#lanes[lane].push(task);
  }

  /** Call it after each read. It starts a turn now, unless one is about to start anyway. */
  run() {
    if (this.#state === "idle") this.#startTurn(0, true);
  }

  clear() {
    this.#lanes = { nested: [], call: [], large: [] };
  }

  #nextLane(): Task[] {
    const { nested, call, large } = this.#lanes;
    if (nested.length > 0) return nested;
    return call.length === 0 || (this.#largeIsDue && large.length > 0) ? large : call;
  }

  #startTurn(waited: number, inRead: boolean) {
    this.#state = this.#nextLane().length > 0 ? "in turn" : "idle";
    if (!this.isInTurn) return;
    this.#beganInRead = inRead;
    this.#sliceEnd = performance.now() + Math.min(Math.max(waited, minSlice), maxSlice);
    this.#largeIsDue = ++this.#turns % 2 === 0;
    this.#runTask();
    this.#largeIsDue = false;
  }

  #runTask() {
    this.#nextLane().shift()!();
    afterMicrotasks(this.#continueTurn);
  }

  #continueTurn = () => {
    if (this.#nextLane().length > 0 && performance.now() < this.#sliceEnd) {
      this.#runTask();
    } else {
      // A run waits for its own microtasks before it writes its result.
      afterMicrotasks(this.#endTurn);
    }
  };

  #endTurn = () => {
    this.onTurnEnd();
    this.#state = this.#nextLane().length > 0 ? "yielding" : "idle";
    if (this.#state === "idle") return;
    const ended = performance.now();
    const start = () => this.#startTurn(performance.now() - ended, false);
    // After a read, the first immediate comes before the event loop reads again.
    setImmediate(this.#beganInRead ? () => setImmediate(start) : start);
  };
}

function afterMicrotasks(callback: () => void) {
  void resolved.then(() => nextTick(callback));
}
