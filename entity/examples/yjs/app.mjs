// Stores each Yjs document as a list of updates. Requests, replies and events are JSON, so they
// carry base64.
import { EntityError, entity } from "meshnode";
import { serve } from "meshnode/node";
import * as Y from "yjs";

const pageBytes = 1_000_000;
const rowOverhead = 200; // limits a page to 5,000 rows
const maxEventLength = 100_000;

const doc = entity("doc", {
  // An update is a keystroke or a paste, so a fixed number of rows would not bound the size of a
  // page.
  state: { pageEnds: [], lastPageBytes: 0 },
  methods: {
    async Edit(ctx, update) {
      const bytes = decode(update);
      const index = await ctx.list("updates").push(bytes);
      ctx.state.lastPageBytes += bytes.length + rowOverhead;
      if (ctx.state.lastPageBytes >= pageBytes) {
        ctx.state.pageEnds.push(index + 1);
        ctx.state.lastPageBytes = 0;
      }
      ctx.publish(update.length <= maxEventLength ? { index, update } : { index });
    },
  },
  queries: {
    async Page(ctx, from) {
      const to = ctx.state.pageEnds.find((end) => end > from);
      const rows = await ctx.list("updates").range({ from, to });
      return {
        updates: rows.map(([, bytes]) => Buffer.from(bytes).toString("base64")),
        more: to !== undefined,
      };
    },
  },
});

/** Refuses a malformed update, because no copy could load the document afterwards. */
function decode(update) {
  try {
    const bytes = Buffer.from(atob(update), "binary");
    Y.decodeUpdate(bytes);
    return bytes;
  } catch {
    throw new EntityError(400, "want a Yjs update in base64");
  }
}

await serve(doc);
