// Local stand-ins for a language model and for the services behind its tools.
import { MockLanguageModelV4 } from "ai/test";

type Reply = Awaited<ReturnType<MockLanguageModelV4["doGenerate"]>>;

/** Calls a tool for each "search WORD" and "email NAME" in the prompt, then lists the results. */
export const model = new MockLanguageModelV4({
  async doGenerate({ prompt }) {
    const last = prompt.at(-1)!;
    if (last.role === "tool") {
      const outputs = last.content.flatMap((part) => ("output" in part ? part.output : []));
      const text = outputs.map((output) => ("value" in output ? output.value : "")).join(", ");
      return reply("stop", [{ type: "text", text }]);
    }
    const wanted = [...JSON.stringify(last.content).matchAll(/\b(search|email) (\w+)/g)];
    const calls = wanted.map(([, toolName, word], i) => ({
      type: "tool-call" as const,
      toolCallId: `call-${i + 1}`,
      toolName: toolName!,
      input: JSON.stringify(toolName === "search" ? { query: word } : { to: word }),
    }));
    return reply("tool-calls", calls);
  },
});

function reply(reason: "stop" | "tool-calls", content: Reply["content"]): Reply {
  const usage = {
    inputTokens: { total: 0, noCache: 0, cacheRead: 0, cacheWrite: 0 },
    outputTokens: { total: 0, text: 0, reasoning: 0 },
  };
  return { content, finishReason: { unified: reason, raw: reason }, usage, warnings: [] };
}

export const services = {
  async search(query: string, _signal: AbortSignal) {
    return `found ${query}`;
  },

  async ask(question: string, runId: string, signalName: string) {
    console.log(`${question} meshnode workflow signal agent ${runId} ${signalName}`);
  },

  /** A crash can repeat this, so pass the key to a real provider. */
  async email(to: string, idempotencyKey: string) {
    console.log(`email to ${to}, key ${idempotencyKey}`);
    return `emailed ${to}`;
  },
};
