// Interprets the random programs of entity/internal/checks/flowgen, whose program.go describes them. WORLD
// is the URL that records their effects, and VERSION_FILE holds the version of this code.
import { readFileSync } from "node:fs";
import { setTimeout } from "node:timers/promises";
import { EntityError, workflow } from "meshnode";
import { serve } from "meshnode/node";

const version = Number(readFileSync(process.env.VERSION_FILE, "utf8"));

async function tell(path, node, { id, attempt }, report) {
  const response = await fetch(`${process.env.WORLD}/${path}`, {
    method: "POST",
    body: JSON.stringify({ attempt: { node, step_id: id, number: attempt }, ...report }),
  });
  const text = await response.text();
  if (!response.ok) throw new Error(text);
}

const options = (node, key) => ({ shield: node.shield, key: key || undefined });
const itemKeys = (node, key) => Array.from({ length: node.count }, (_, i) => `${key}.${i}`);

/** Interprets one generation. It has a method for each type of node. */
class Execution {
  signals = [];
  trace = [];

  constructor(prefix) {
    this.prefix = prefix;
  }

  #id(node, key) {
    return this.prefix + node.name + key;
  }

  #note(what, node, key) {
    this.trace.push(`${what} ${this.#id(node, key)}`);
  }

  #take(value) {
    if (value !== undefined) this.signals.push(value);
    return value !== undefined;
  }

  #wait(run, node, key, timeout) {
    return run.signal(node.signal, { ...options(node, node.name + key), timeout });
  }

  /** Runs the whole function of a branch, whose end cancels all that remains in `scope`. */
  async #execBranch(run, node, key, scope = node) {
    try {
      await this.exec(run, node, key);
    } finally {
      this.#note("cancel", scope, key);
    }
  }

  async exec(run, node, key) {
    this.#note("enter", node, key);
    await this[node.type](run, node, key);
  }

  step(run, node, key) {
    const work = async (attempt) => {
      await tell("start", this.#id(node, key), attempt);
      const signal = node.stubborn ? undefined : attempt.signal;
      const finished = await setTimeout(node.ms, true, { signal }).catch(() => false);
      await tell("end", this.#id(node, key), attempt);
      if (!finished || attempt.attempt <= (node.failures ?? 0)) throw new Error("planned failure");
    };
    const retries = { attempts: node.attempts, backoff: "50ms", timeout: `${node.timeout_ms}ms` };
    return run.step(node.name, work, { ...options(node, key), ...retries });
  }

  call(run, node, key) {
    return run.call(node.name, "ledger.Record", run.id, this.#id(node, key), options(node, key));
  }

  sleep(run, node, key) {
    return run.sleep(node.name, `${node.ms}ms`, options(node, key));
  }

  async signal(run, node, key) {
    this.#take(await this.#wait(run, node, key, `${node.ms}ms`));
  }

  child(run, node, key) {
    const input = { path: this.#id(node, key), generation: 0, program: JSON.stringify(node) };
    return run.call(node.name, "program", null, input, options(node, key));
  }

  kept(run, node, key) {
    const kept = run.branch((r) => this.#wait(r, node, key));
    return run.race({
      message: async () => this.#take(await kept.result()),
      idle: (r) => this.sleep(r, node, key),
    });
  }

  async drain(run, node, key) {
    await run.closeInbox();
    while (this.#take(await this.#wait(run, node, key)));
    this.#note("drained", node, key);
  }

  async sequence(run, node, key) {
    for (const next of node.body) await this.exec(run, next, key);
  }

  catch(run, node, key) {
    return this.exec(run, node.body[0], key).catch(() => {});
  }

  async loop(run, node, key) {
    for (const item of itemKeys(node, key)) await this.exec(run, node.body[0], item);
  }

  all(run, node, key) {
    const branchOf = (item) => async (r) => {
      try {
        await this.#execBranch(r, node.body[0], item);
      } catch (error) {
        this.#note("cancel", node, key);
        throw error;
      }
    };
    return run.all(itemKeys(node, key).map(branchOf), { concurrency: node.concurrency });
  }

  async race(run, node, key) {
    const entryOf = (body) => [body.name, (r) => this.#execBranch(r, body, key, node)];
    const { losers } = await run.race(Object.fromEntries(node.body.map(entryOf)));
    for (const { value } of Object.values(losers).flatMap((loser) => loser.signals)) {
      if (!this.signals.includes(value)) this.signals.push(value);
    }
  }

  async branch(run, node, key) {
    const [inside, beside] = node.body;
    const branch = run.branch((r) => this.#execBranch(r, inside, key), { shield: node.shield });
    await this.exec(run, beside, key);
    if (node.then === "result") await branch.result();
    if (node.then === "cancel") {
      this.#note("cancel", inside, key);
      await branch.cancel();
    }
  }

  patch(run, node, key) {
    const isPatched = version >= node.version && run.patched(node.name);
    return this.exec(run, node.body[isPatched ? 1 : 0], key);
  }
}

const program = workflow("program", async (run, input) => {
  const { body, count } = JSON.parse(input.program);
  const execution = new Execution(`${input.path}@${input.generation}/`);
  try {
    await execution.exec(run, body[0], "");
  } finally {
    const report = { run: run.id, signals: [...execution.signals], trace: [...execution.trace] };
    const send = (attempt) => tell("report", `${execution.prefix}report`, attempt, report);
    await run.step("report", send, { shield: true });
  }
  const generation = input.generation + 1;
  return generation < count ? run.continueAsNew({ ...input, generation }) : true;
});

const saga = workflow("saga", async (run, text) => {
  const booked = [];
  const ask = (action, id) =>
    tell("booking", "", {}, { booking: { run: run.id, action, step_id: id } });
  const book =
    (node) =>
    async ({ id, signal }) => {
      if (node.failures) throw new EntityError(400, "planned failure");
      await ask("book", id);
      await setTimeout(node.ms, true, node.stubborn ? {} : { signal });
      await ask("confirm", id);
      return id;
    };
  const of = (node) => (r) => types[node.type](r, node, node.body?.map(of));
  const types = {
    async step(r, node) {
      try {
        booked.push(await r.step(node.name, book(node)));
      } catch (error) {
        if (error.outcome === "unknown") booked.push(error.stepId);
        throw error;
      }
    },
    sleep: (r, node) => r.sleep(node.name, node.ms),
    sequence: (r, _, [a, b]) => a(r).then(() => b(r)),
    all: (r, _, parts) => r.all(parts),
    gather: (r, _, parts) => Promise.all(parts.map((part) => part(r))),
    race: (r, _, [a, b]) => r.race({ a, b }),
    branch: (r, _, [a, b]) => r.branch(a) && b(r),
    join: (r, { name, body }) =>
      r.call(name, "saga", `${run.id}/${name}`, JSON.stringify(body[0]), { join: true }),
  };
  try {
    await run.branch(of(JSON.parse(text))).result();
  } catch (error) {
    const release = (id) => (r) =>
      r.step("release", () => ask("release", id), { key: id, shield: true, attempts: 2 });
    await run.all(booked.map(release));
    throw error;
  }
});

await serve([program, saga]);
