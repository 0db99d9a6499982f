// Checks that the collections of the TypeScript test harness behave like those of a node.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { parse } from "meshnode";
import { Harness } from "meshnode/testing";
import { shelf } from "./app.mjs";

for (const { name, steps } of parse(readFileSync(new URL("cases/rows.json", import.meta.url), "utf8"))) {
  test(name, async () => {
    const harness = new Harness(shelf);
    for (const { method, request, want } of steps) {
      const reply = harness.call(method.replace("shelf.", ""), request);
      if (!want.error) assert.deepEqual(await reply, want.reply ?? (await reply));
      else {
        const { message, status = 500 } = await reply.then(() => assert.fail(`${request} succeeded`), (error) => error);
        assert.match(message, new RegExp(want.error.message.replace(/^~(\(\?i\))?/, ""), "i"));
        assert.equal(status, want.error.status);
      }
    }
  });
}
