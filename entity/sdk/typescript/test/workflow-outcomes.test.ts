import assert from "node:assert/strict";
import { test } from "node:test";
import { EntityError, entity, type WorkflowRun, workflow } from "meshnode";
import { z } from "zod";
import { start } from "./mesh.js";
import { aborted, begin, decline, range, until } from "./runs.js";

const deadline = (r: WorkflowRun) => r.sleep("deadline", "1m");

test("a charge that succeeds beats a canceled deadline", async (t) => {
  let charging = false;
  const { handle } = await begin(t, async (run) => {
    const charge = () =>
      run.step("charge", ({ signal }) => {
        charging = true;
        return aborted(signal);
      });
    return (await run.race({ deadline, charge })).name;
  });
  await until(() => charging);
  await handle.cancel();
  assert.equal(await handle.result(), "charge");
});

test("a compensation that fails in a race fails the run", async (t) => {
  const { handle } = await begin(t, (run) =>
    run.race({
      deadline,
      hold: (r) => r.signal("go").catch(() => r.step("refund", decline, { shield: true })),
    }),
  );
  await handle.cancel();
  await assert.rejects(handle.result(), { status: 402 });
});

test("whatever all throws has the outcomes of nested branches", async (t) => {
  let booking = false;
  const { handle } = await begin(t, (run) => {
    const book = () =>
      run.step("book", async ({ signal }) => {
        booking = true;
        await aborted(signal);
        throw signal.reason;
      });
    return run
      .all([
        (r) => r.signal("go").then(() => Promise.reject("text")),
        (r) => r.race({ deadline, book }),
      ])
      .catch(({ outcomes }) =>
        outcomes.map((o: any) => `${o.name} ${o.error.outcome ?? o.status}`),
      );
  });
  await until(() => booking);
  await handle.signal("go");
  assert.deepEqual(await handle.result(), [
    "0 failed",
    "1 canceled",
    "1/deadline canceled",
    "1/book unknown",
  ]);
});

test("a library's error keeps its status and the code of its cause", async (t) => {
  const error = Object.assign(new Error("no", { cause: { code: "quota" } }), { status: 429 });
  const { handle } = await begin(t, (run) =>
    run.step("ask", () => Promise.reject(error), { attempts: 1 }),
  );
  await assert.rejects(handle.result(), {
    message: "Error: no (status 429, code quota)",
    data: { status: 429, code: "quota" },
  });
});

test("retryAfter takes any header", () => {
  const delayOf = (retryAfter: string | null) =>
    new EntityError(429, "", undefined, { retryAfter }).retryAfter;
  assert.deepEqual(["1.5", "2m", "Sun, 06 Nov 1994 08:49:37 GMT"].map(delayOf), [1500, 120_000, 0]);
  for (const header of [null, "", "soon", "-1", "1.2.3", "a:b"])
    assert.equal(delayOf(header), undefined);
  assert(delayOf(new Date(Date.now() + 3_600_000).toUTCString())! > 3_000_000);
});

test("a message waits as asked, and a daily timer follows the harness", async (t) => {
  const tries: number[] = [];
  const job = entity("job", {
    state: 0,
    methods: {
      Ask({ now }) {
        if (tries.push(now()) === 1)
          throw new EntityError(429, "wait", undefined, { retryAfter: "2h" });
      },
      Tick(ctx) {
        ctx.state++;
        ctx.setTimer("daily", "Tick", { at: new Date(ctx.now() + 86_400_000) });
      },
    },
  });
  const mesh = await start(t, [job], { faults: false });
  await mesh.send("job.Ask", "a");
  await mesh.call("job.Tick", "b");
  await mesh.advance("3d1h");
  assert.equal(Math.floor((tries[1]! - tries[0]!) / 3_600_000), 2);
  assert.equal(await mesh.entity(job, "b").state(), 4);
});

test("a deadline ends a call to a misspelled method", async (t) => {
  const { handle } = await begin(t, async (run) => {
    const { losers } = await run.race({ deadline, typo: (r) => r.call("add", "ledger.Ad", "k") });
    return (losers as any).typo.status;
  });
  assert.equal(await handle.result(), "canceled");
});

test("an acknowledged start has a valid input and a place, and the harness reaches its end", async (t) => {
  const nap = workflow("nap", (run) => run.sleep("nap", "1d"), {
    input: z.number(),
    limit: { concurrency: 1, backlog: 10 },
  });
  const mesh = await start(t, [nap], { faults: false });
  const headers = { "content-type": "application/json" };
  const post = async (id: number, body: string) =>
    (
      await fetch(`${mesh.addresses[0]}/v1/call/nap.Start?key=${id}`, {
        method: "POST",
        body,
        headers,
      })
    ).status;
  assert.equal(await post(0, `"text"`), 400);
  assert.equal(await post(0, "1"), 200);
  const statuses = await Promise.all(range(100).map((id) => post(id, "1")));
  const accepted = range(100).filter((id) => statuses[id] === 200);
  assert(accepted.length >= 11 && accepted.length <= 22, `${accepted.length}`);
  await Promise.all(accepted.map((id) => mesh.workflow(nap, `${id}`).result()));
});
