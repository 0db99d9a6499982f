import { generateText, isStepCount, tool, wrapLanguageModel } from "ai";
import { type WorkflowRun, workflow } from "meshnode";
import { z } from "zod";
import { model, services } from "./stand-ins.js";

/** One run per prompt. To stop it, cancel the run, which refuses all further steps. */
export const agent = workflow("agent", async (run, prompt: string) => {
  const { text } = await generateText({
    model: durableModel(run),
    tools: tools(run),
    prompt,
    stopWhen: isStepCount(10),
    maxRetries: 0, // steps have their own retries
  });
  return text;
});

/** Makes each call of the model a step, so that a replay gets the same reply. */
function durableModel(run: WorkflowRun) {
  let round = 0;
  return wrapLanguageModel({
    model,
    middleware: {
      specificationVersion: "v4",
      wrapGenerate: async ({ params }) => {
        const stored = await run.step(
          "model",
          async ({ signal }) => {
            const reply = await model.doGenerate({ ...params, abortSignal: signal });
            const content = reply.content.map(toStored);
            return { ...reply, content, request: undefined, response: undefined }; // omits the HTTP bodies
          },
          { key: ++round },
        );
        return { ...stored, content: stored.content.map(fromStored) };
      },
    },
  });
}

type Part = Awaited<ReturnType<typeof model.doGenerate>>["content"][number];

/** A step's result is stored as JSON, which can hold neither the bytes nor the URL object of a generated file. */
function toStored(part: Part) {
  if (!("data" in part)) return part;
  const file = part.data;
  if (file.type === "url") return { ...part, data: { ...file, url: file.url.href } };
  const data =
    typeof file.data === "string" ? file.data : Buffer.from(file.data).toString("base64");
  return { ...part, data: { ...file, data } };
}

function fromStored(part: ReturnType<typeof toStored>): Part {
  if (!("data" in part)) return part;
  const file = part.data;
  return { ...part, data: file.type === "url" ? { ...file, url: new URL(file.url) } : file };
}

/** `ai` runs the tool calls of one reply in parallel, so each opens a branch. */
function tools(run: WorkflowRun) {
  const inBranch = (fn: (r: WorkflowRun) => Promise<string>) => run.branch(fn).result();
  return {
    search: tool({
      description: "Search the web",
      inputSchema: z.object({ query: z.string() }),
      execute: ({ query }, { toolCallId: key }) =>
        inBranch((r) => r.step("search", ({ signal }) => services.search(query, signal), { key })),
    }),
    email: tool({
      description: "Send an email, if the user approves",
      inputSchema: z.object({ to: z.string() }),
      execute: ({ to }, { toolCallId: key }) =>
        inBranch(async (r) => {
          const approval = `approve-${key}`;
          await r.step("ask", () => services.ask(`May I email ${to}?`, run.id, approval), { key });
          const approved = await r.signal(approval, { key, timeout: "3d" });
          if (approved !== true) return `did not email ${to}`;
          return r.step("email", ({ id }) => services.email(to, id), { key });
        }),
    }),
  };
}
