// Checks that the collections, transactions, replies and workflows of the TypeScript test harness
// behave like those of a node.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { parse } from "meshnode";
import { Harness } from "meshnode/testing";
import { entities } from "./app.mjs";

const cases = ["rows", "transactions", "workflows"].flatMap((file) =>
  parse(readFileSync(new URL(`cases/${file}.json`, import.meta.url), "utf8")),
);

function checkReply(got, want = got) {
  if (want?.id) assert.match(got.id, new RegExp(want.id.slice(1))); // an outcome's is random
  assert.deepEqual(got, want?.id ? { ...want, id: got.id } : want);
}

for (const { name, steps } of cases) {
  test(name, async () => {
    const harness = new Harness(entities[0], { entities });
    for (const {
      op,
      method,
      suffix = "",
      request,
      args = [],
      options,
      want,
      eventually,
    } of steps) {
      if (eventually) await harness.deliver();
      const [kind, name] = method.split(".");
      const reply =
        op === "workflow"
          ? harness
              .workflow("script", `$KEY${suffix}`)
              [method](...args, options)
              .then((reply) => reply.status ?? reply)
          : harness
              .entity(
                entities.find((entity) => entity.kind === kind),
                `$KEY${suffix}`,
              )
              .call(name, request);
      if (!want.error) {
        checkReply(await reply, want.reply);
      } else {
        const {
          message,
          status = 500,
          data,
          outcome = "local",
        } = await reply.then(
          () => assert.fail(`${request} succeeded`),
          (error) => error,
        );
        assert.match(message, new RegExp(want.error.message.replace(/^~(\(\?i\))?/, ""), "i"));
        assert.deepEqual(
          { status, data, message, outcome },
          { outcome, status, data, ...want.error, message },
        );
      }
    }
  });
}
