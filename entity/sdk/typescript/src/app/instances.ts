import { clearTimeout, setTimeout } from "../common/timers.js";
import { validate } from "../entity/schema.js";
import type { Workflow } from "../types/workflow.js";
import { StepAttempt } from "../workflow/attempt.js";
import { Instance } from "../workflow/instance.js";
import { encode, failure, success } from "../workflow/outcome.js";
import type { Call } from "./call.js";
import { type Interceptor, intercept } from "./interceptors.js";
import { watchRejections } from "./process.js";

const maxIdle = 60_000; // milliseconds

/**
 * The instances of one connection, by call id. Invariant: each has a running call, a pending
 * timer, or a step that the node will run or close it for. So none leaks.
 */
export class Instances {
  #all = new Map<string, { instance: Instance; calls: number; timer: NodeJS.Timeout }>();

  /** Serves Advance, Step, Interrupt, Close or LimitKey. */
  serve(workflow: Workflow, call: Call, interceptors: readonly Interceptor[]) {
    const { method, key, call_id: id } = call.envelope;
    const request: any = call.envelope.request;
    const name = method.slice(workflow.kind.length + 1);
    if (name === "LimitKey") {
      limitKey(workflow, request.value)
        .then(success, failure)
        .then(
          (outcome) => call.finish(`"done":{"reply":${encode(outcome)}}`),
          (error) => call.fail(error),
        );
      return;
    }
    if (name === "Close") {
      this.#drop(id);
    } else if (request.seed) {
      this.#add(id, new Instance(workflow, key, request.seed));
    }
    const held = this.#all.get(id);
    if (!held) return call.finish(`"done":{}`);
    const { instance } = held;
    held.calls++;
    call.onClose = () => {
      held.calls--;
      held.timer.refresh();
    };
    const finish = (reply?: string) => {
      if (name === "Advance" && instance.root.hasEnded) this.#drop(id);
      call.finish(reply ? `"done":{"reply":${reply}}` : `"done":{}`);
    };
    const fail = (error: unknown) => call.fail(error);
    if (name === "Step") {
      const emit = (event: string) => call.push("emit", event);
      const attempt = new StepAttempt(request.id, request.attempt, emit, call.envelope.metadata);
      call.run = attempt;
      const around = (step: string, work: () => unknown) => {
        const info = { method: `${workflow.kind}/${step}`, key, metadata: attempt.metadata };
        return intercept(interceptors, { type: "step", ...info }, work);
      };
      instance.attempt(request.op, attempt, around).then(finish, fail);
    } else if (name === "Interrupt") {
      instance.interrupt(request.op, request.reason);
      finish("true");
    } else {
      instance.advance(request.events).then(finish, fail);
    }
  }

  close() {
    for (const id of this.#all.keys()) this.#drop(id);
  }

  #add(id: string, instance: Instance) {
    watchRejections();
    this.#drop(id);
    const dropIfIdle = () => {
      if (!this.#all.get(id)?.calls && !instance.hasPendingStep) this.#drop(id);
    };
    this.#all.set(id, { instance, calls: 0, timer: setTimeout(dropIfIdle, maxIdle).unref() });
  }

  #drop(id: string) {
    clearTimeout(this.#all.get(id)?.timer);
    this.#all.delete(id);
  }
}

async function limitKey({ workflow }: Workflow, input: unknown): Promise<string> {
  const keyOf = workflow.limit?.key;
  const converted = workflow.input ? await validate(workflow.input, input) : input;
  const key = keyOf ? keyOf(converted) : "";
  if (typeof key === "string" || Number.isFinite(key)) return String(key);
  throw new TypeError(`limit.key has returned ${key}; want a string or a number`);
}
