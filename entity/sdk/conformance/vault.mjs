// The app of the tests of export and import, in JavaScript.
import { entity } from "meshnode";
import { serve } from "meshnode/node";

await serve(
  entity("vault", {
    state: { value: null },
    methods: {
      Put: async (ctx, value) => {
        ctx.state.value = value;
        await ctx.list("log").push(value);
        await ctx.map("files").set("photo", new Uint8Array([0, 255]));
        ctx.setTimer("later", "Get", { after: "1h" });
      },
      Get: async (ctx) => {
        const photo = await ctx.map("files").get("photo");
        return [ctx.state.value, await ctx.list("log").last(10), [...photo]];
      },
    },
  }),
);
