import assert from "node:assert/strict";
import { test } from "node:test";
import { Canceled, EntityError, entity, type WorkflowRun, workflow } from "meshnode";
import {
  aborted,
  assertPauses,
  begin,
  decline,
  note,
  range,
  testWithReplay,
  until,
} from "./runs.js";

testWithReplay("a cancellation stops workers that ignore it", async (t, faults) => {
  let open = false;
  let blocked = false;
  const account = entity("account", {
    state: 0,
    methods: {
      async Pay(ctx) {
        if (++ctx.state <= 5) return;
        blocked = true;
        await until(() => open);
      },
    },
  });
  const payments = range(20).map(
    (key) => (r: WorkflowRun) => r.call("pay", "account.Pay", "k", null, { key }).catch(() => {}),
  );
  const payAll = (run: WorkflowRun) => run.all(payments, { concurrency: 4 }).then(() => "done");
  const { mesh, handle } = await begin(t, payAll, { faults, kinds: [account] });
  await until(() => blocked);
  await handle.cancel();
  open = true;
  await assert.rejects(handle.result(), Canceled);
  const paid = await mesh.entity(account, "k").state();
  assert.ok(paid > 5 && paid <= 9, `${paid} payments`);
});

testWithReplay("only shielded work follows a cancellation", async (t, faults) => {
  const email = t.mock.fn();
  const agent = async (run: WorkflowRun) => {
    await run.signal("approval").catch(() => {});
    for (const key of range(3)) await run.step("email", email, { key }).catch(() => {});
    await note(run, "operation", { shield: true });
    await run.branch((r) => note(r, "branch"), { shield: true }).result();
    return run.continueAsNew();
  };
  const { mesh, handle, notes } = await begin(t, agent, { faults });
  await handle.cancel();
  await assert.rejects(handle.result(), Canceled);
  assert.equal(email.mock.callCount(), 0);
  assert.deepEqual(await notes(), ["operation", "branch"]);
  const journal = JSON.stringify(await mesh.call("x.Journal", "k"));
  assert.match(journal, /"refused":true/);
  assert.match(journal, /"branch":"branch 1"/);
});

for (const [name, other] of Object.entries({
  "a step": (run: WorkflowRun) => run.step("charge", () => {}),
  "a signal": (run: WorkflowRun) => run.signal("m"),
  "a branch": (run: WorkflowRun) => run.branch((r) => r.signal("m")).result(),
})) {
  test(`Promise.race of ${name} and a sleep pauses the run`, async (t) => {
    const { handle } = await begin(t, (run) => Promise.race([other(run), run.sleep("idle", "1h")]));
    await assertPauses(handle, /use run.race or run.all/);
  });
}

testWithReplay("a step that has lost a race is not retried", async (t, faults) => {
  const attempts = new Set<number>();
  const charge = ({ attempt }: { attempt: number }) => {
    attempts.add(attempt);
    throw new EntityError(503, "down");
  };
  const checkout = async (run: WorkflowRun) => {
    const first = await run.race({
      charge: (r) => r.step("charge", charge, { backoff: "1h" }),
      timeout: (r) => r.signal("timeout"),
    });
    await run.sleep("later", "1d");
    return first.name === "timeout" && first.losers.charge.status;
  };
  const { mesh, handle } = await begin(t, checkout, { faults });
  await mesh.settle();
  await handle.signal("timeout");
  assert.equal(await handle.result(), "canceled");
  assert.deepEqual([...attempts], [1]);
});

test("a race tells a running loser to stop, and reports its result", async (t) => {
  let running = false;
  const book = async ({ signal }: { signal: AbortSignal }) => {
    running = true;
    await aborted(signal);
    return signal.reason instanceof Canceled;
  };
  const { handle } = await begin(t, (run) =>
    run.race({ book: (r) => r.step("book", book), stop: (r) => r.signal("stop") }),
  );
  await until(() => running);
  await handle.signal("stop", 1);
  assert.deepEqual(await handle.result(), {
    name: "stop",
    value: 1,
    losers: { book: { status: "completed", value: true, signals: [] } },
  });
});

test("an attempt that has timed out has an unknown outcome", async (t) => {
  const { handle } = await begin(t, (run) =>
    run
      .step("hang", () => new Promise(() => {}), { timeout: 50, attempts: 1 })
      .catch((error) => `${error.outcome} ${error.stepId}`),
  );
  assert.match(await handle.result(), /^unknown \w{32}$/);
});

const flight = workflow("flight", (run) => run.sleep("search", "1h").then(decline));
const hotel = workflow("hotel", async (run) => {
  await run.sleep("search", "2h").catch(() => note(run, "release", { shield: true }));
  await note(run, "book");
});
const bookings = [
  (run: WorkflowRun) => run.call("flight", flight, null),
  (run: WorkflowRun) => run.call("hotel", hotel, null),
];

testWithReplay("run.all cancels a sibling before the compensation", async (t, faults) => {
  const trip = (run: WorkflowRun) => run.all(bookings).catch((error) => note(run, error.message));
  const { handle, notes } = await begin(t, trip, { faults, kinds: [flight, hotel] });
  await handle.result();
  assert.deepEqual(await notes(), ["release", "declined"]);
});

testWithReplay("Promise.all awaits a sibling before the compensation", async (t, faults) => {
  const trip = (run: WorkflowRun) =>
    Promise.all(bookings.map((book) => book(run))).catch(() => note(run, "refund"));
  const { handle, notes } = await begin(t, trip, { faults, kinds: [flight, hotel] });
  await handle.result();
  assert.deepEqual(await notes(), ["book", "refund"]);
});

for (const { name, id, join, bills, result } of [
  { name: "a child without an id is new in each period", id: null, bills: 3, result: "done" },
  { name: "a child's id cannot be used again", id: "invoice", bills: 1, result: 409 },
  { name: "a child can be joined", id: "invoice", join: true, bills: 1, result: "done" },
]) {
  test(name, async (t) => {
    const invoice = workflow("invoice", (run) => note(run, "bill"));
    const billing = async (run: WorkflowRun, period = 1) => {
      await run.call("invoice", invoice, id, null, { join });
      return period < 3 ? run.continueAsNew(period + 1) : "done";
    };
    const { handle, notes } = await begin(t, billing, { faults: true, kinds: [invoice] });
    assert.equal(await handle.result().catch((error) => error.status), result);
    assert.equal((await notes()).length, bills);
  });
}

testWithReplay("a lease is renewed during another branch's long step", async (t, faults) => {
  const renewals = new Set<string>();
  const work = async (run: WorkflowRun) => {
    const lease = run.branch(async (r) => {
      for (;;) {
        await r.step("renew", ({ id }) => void renewals.add(id));
        await r.sleep("interval", 20);
      }
    });
    await run.step("long", () => until(() => renewals.size >= 4));
    await lease.cancel();
    return lease.result().catch((error) => error instanceof Canceled);
  };
  const { handle } = await begin(t, work, { faults });
  assert.equal(await handle.result(), true);
});

test("queued steps start in their order", async (t) => {
  const names = [..."jihgfedcba"];
  const started: string[] = [];
  const queue = workflow(
    "queue",
    (run) => run.all(names.map((name) => (r) => r.step(name, () => started.push(name)))),
    { concurrency: 1 },
  );
  const { handle } = await begin(t, (run) => run.call("queue", queue, null), { kinds: [queue] });
  await handle.result();
  assert.deepEqual(started, names);
});

test("a forgotten branch fails its run, and the journal keeps the attempt's stack", async (t) => {
  const { mesh, handle } = await begin(t, (run) => {
    run.branch((r) => r.step("pay", decline));
    return run.sleep("later", "1h");
  });
  await assert.rejects(handle.result(), { status: 402 });
  assert.match(JSON.stringify(await mesh.call("x.Journal", "k")), /at decline .*runs\.js/);
});

test("a run reports its progress, and its events end with it", async (t) => {
  const { mesh, handle } = await begin(t, async (run) => {
    run.setProgress(50);
    await run.signal("go");
    await run.step("tell", ({ emit }) => emit(7));
    run.setProgress(100);
  });
  await mesh.settle();
  assert.equal((await handle.status()).progress, 50);
  const events = [];
  for await (const notice of handle.events()) {
    if (notice.type === "event") events.push(notice.data);
    else await handle.signal("go"); // the subscription has begun
  }
  assert.deepEqual(events, [7]);
  assert.equal((await handle.status()).progress, 100);
  for await (const notice of handle.events()) assert.fail(`${notice.type} after the end`);
});

testWithReplay("steps, children and runs return bytes", async (t, faults) => {
  const bytes = new Uint8Array([0, 255]);
  const render = workflow("render", (run) => run.step("draw", () => bytes));
  const parent = (run: WorkflowRun) => run.call("render", render, null);
  const { handle } = await begin(t, parent, { faults, kinds: [render] });
  assert.deepEqual(await handle.result(), bytes);
});

test("a run can return run.all over branches without results", async (t) => {
  const { handle } = await begin(t, (run) => run.all([(r) => r.sleep("nap", "1s"), () => 0]));
  assert.deepEqual(await handle.result(), [null, 0]);
});
