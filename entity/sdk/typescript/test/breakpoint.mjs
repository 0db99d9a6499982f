// Stands at a breakpoint in a handler for the given seconds. A worker thread is the debugger.
import { once } from "node:events";
import { open, Session } from "node:inspector";
import { isMainThread, parentPort, Worker, workerData } from "node:worker_threads";
import { entity } from "meshnode";
import { Harness } from "meshnode/testing";

if (isMainThread) {
  open(0);
  const worker = new Worker(new URL(import.meta.url), { workerData: process.argv[2] * 1000 });
  await once(worker, "message");
  let pauses = 0;
  worker.on("message", () => pauses++);
  const x = entity("x", {
    state: 0,
    timeouts: { Add: "1500ms" },
    methods: {
      Add(ctx) {
        // biome-ignore lint/suspicious/noDebugger: this is the breakpoint under test
        debugger;
        return ++ctx.state;
      },
    },
  });
  const mesh = await Harness.start(x);
  await mesh.advance("500ms"); // so that the call needs a new ping
  const reply = await mesh.call("x.Add", "k", undefined, { timeout: 1500 });
  await mesh.advance("1h"); // waits for the pongs, which name the debugger
  console.log(`pauses: ${pauses}, reply: ${reply}`);
  await mesh.close();
  await worker.terminate();
} else {
  const session = new Session();
  session.connectToMainThread();
  session.on("Debugger.paused", () => {
    parentPort.postMessage("paused");
    setTimeout(() => session.post("Debugger.resume"), workerData);
  });
  session.post("Debugger.enable", () => parentPort.postMessage("attached"));
  parentPort.on("message", () => {}); // keeps the thread alive
}
