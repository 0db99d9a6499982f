// Chat sessions by key: one turn at a time, a streamed answer, and expiry after idleness.
import { setTimeout as sleep } from "node:timers/promises";
import { EntityError, entity } from "meshnode";
import { serve } from "meshnode/node";

async function* model(turns, text) {
  // stands in for a language model
  for (const word of `Turn ${turns.length + 1}: you said ${text}`.split(" ")) {
    await sleep(20);
    yield `${word} `;
  }
}

const chat = entity("chat", {
  state: { turns: [] },
  storage: process.env.STORAGE,
  timeouts: { Say: "2m" },
  queries: { History: (ctx) => ctx.state.turns },
  methods: {
    async *Say(ctx, request) {
      if (typeof request?.text !== "string") throw new EntityError(400, 'want {"text": "…"}');
      const turn = { text: request.text, answer: "" };
      for await (const token of model(ctx.state.turns, turn.text)) {
        turn.answer += token;
        yield token;
      }
      ctx.state.turns.push(turn);
      ctx.publish(turn);
      // Replaces the previous turn's timer.
      ctx.setTimer("idle", "Expire", { after: process.env.IDLE ?? "30m" });
      return ctx.state.turns.length;
    },
    Expire(ctx) {
      if (process.env.ARCHIVE) ctx.send(process.env.ARCHIVE, ctx.key, ctx.state.turns);
      ctx.publish({ expired: true });
      ctx.delete();
    },
  },
});

await serve(chat);
