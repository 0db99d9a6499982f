// An MCP server with sessions. Its one tool streams progress, and counts its calls per session.
import { randomUUID } from "node:crypto";
import { setTimeout as sleep } from "node:timers/promises";
import { McpServer } from "@modelcontextprotocol/sdk/server/mcp.js";
import { StreamableHTTPServerTransport } from "@modelcontextprotocol/sdk/server/streamableHttp.js";
import express from "express";

const sessions = new Map();

async function newSession() {
  const server = new McpServer({ name: "counter", version: "1" });
  let calls = 0;
  server.registerTool("count", {}, async ({ _meta, sendNotification }) => {
    for (const progress of [1, 2, 3]) {
      await sendNotification({
        method: "notifications/progress",
        params: { progressToken: _meta.progressToken, progress },
      });
      await sleep(50);
    }
    return { content: [{ type: "text", text: String(++calls) }] };
  });
  const transport = new StreamableHTTPServerTransport({
    sessionIdGenerator: randomUUID,
    onsessioninitialized: (id) => sessions.set(id, transport),
  });
  await server.connect(transport);
  return transport;
}

express()
  .all("/mcp", express.json(), async (req, res) => {
    const id = req.get("Mcp-Session-Id");
    const transport = id ? sessions.get(id) : await newSession();
    transport ? await transport.handleRequest(req, res, req.body) : res.sendStatus(404);
  })
  .listen(process.env.PORT, "127.0.0.1");
