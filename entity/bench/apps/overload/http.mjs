// The app of "bench overload" without an SDK. main.go describes it.
import { createServer } from "node:http";
import { json } from "node:stream/consumers";
import { concurrency, perform } from "./work.mjs";

const manifest = {
  kinds: [
    { name: "busy", methods: [{ name: "Work", concurrency }, { name: "Arm" }, { name: "Count" }] },
    { name: "other", methods: [{ name: "Add" }] },
  ],
};

const countOf = (call) => call.state?.count ?? 0;
const increment = (call) => ({ reply: countOf(call) + 1, state: { count: countOf(call) + 1 } });

const methods = {
  "/busy.Work": async (call) => {
    await perform(call.request);
    return increment(call);
  },
  "/busy.Arm": ({ request: { at, work } }) => ({
    timers: [{ name: "work", method: "Work", at, request: work }],
  }),
  "/busy.Count": (call) => ({ reply: countOf(call) }),
  "/other.Add": increment,
};

createServer(async (request, response) => {
  try {
    const isManifest = request.url === "/.well-known/meshnode-entities";
    const body = isManifest ? manifest : await methods[request.url](await json(request));
    response.setHeader("Content-Type", "application/json");
    response.end(JSON.stringify(body));
  } catch (error) {
    response.writeHead(500).end(String(error));
  }
}).listen(process.env.PORT, "127.0.0.1");
