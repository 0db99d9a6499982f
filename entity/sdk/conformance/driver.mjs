// Drives the JavaScript client: one operation per line of input, one result per line of output.
import { createInterface } from "node:readline";
import { CallError, Client, parse, stringify } from "meshnode";

let clients, held, cursor;
const subscriptions = new Map(); // by user

async function run(step, result) {
  const { op, method, key, request, take } = step;
  const given = {
    timeout: step.timeout_ms,
    idempotencyKey: step.idempotency_key,
    after: step.after,
    delay: step.delay,
    id: step.id,
  };
  const options = Object.fromEntries(
    Object.entries(given).filter(([, value]) => value !== undefined),
  );
  const client = clients?.[step.as ?? ""];
  if (op === "connect") {
    for (const subscription of subscriptions.values()) await subscription.return();
    await held?.return();
    const connect = (token) =>
      new Client({
        addresses: step.addresses,
        ...(token && { token }),
        retryFor: step.retry_ms,
        socket: step.socket,
      });
    clients = { "": connect(step.token) };
    for (const [user, token] of Object.entries(step.users ?? {})) {
      clients[user] = connect(async () => token);
    }
  } else if (op === "call") {
    result.reply = await client.call(method, key, request, options);
  } else if (op === "send") {
    result.id = await client.send(method, key, request, options);
  } else if (op === "workflow") {
    result.reply = await client.workflow("script", key)[method](...(step.args ?? []), step.options);
    if (method !== "result") result.reply = result.reply.status;
  } else if (op === "find") {
    const page = await client.find("shelf", step.index ?? "value", {
      ...step.filter,
      keyPrefix: key,
      cursor: step.resume && cursor,
    });
    cursor = page.next;
    Object.assign(result, {
      found: page.entities.map((match) => [match.key.slice(key.length), match.value]),
      more: !!cursor,
      incomplete: page.incomplete,
      reason: page.reason ?? "",
    });
  } else if (op === "stream") {
    const stream = client.stream(method, key, request, options);
    result.chunks = [];
    for await (const chunk of stream) {
      if (result.chunks.push(chunk) === take) return;
    }
    result.reply = stream.reply;
  } else if (op === "hold") {
    held = client.stream(method, key, request, options)[Symbol.asyncIterator]();
    result.chunks = [(await held.next()).value];
  } else if (op === "unsubscribe") {
    await subscriptions.get(step.as).return();
  } else if (op === "presence") {
    let notice;
    do {
      notice = (await subscriptions.get(step.as).next()).value;
    } while (notice.type !== "presence" || notice.presence.length !== take);
    result.presence = Object.fromEntries(notice.presence.map(({ user, value }) => [user, value]));
  } else {
    if (op === "subscribe") {
      subscriptions.set(step.as, client.subscribe(step.kind, key, { presence: step.presence }));
    }
    for (result.notices = []; result.notices.length < take;) {
      const { type, seq, data, missed, transient } = (await subscriptions.get(step.as).next())
        .value;
      if (type !== "presence") {
        result.notices.push([transient ? `transient ${type}` : type, seq, data ?? missed ?? null]);
      }
    }
  }
}

for await (const line of createInterface({ input: process.stdin })) {
  const result = {};
  await run(parse(line), result).catch((error) => {
    const { message, status, outcome, code = null, data = null, retryAfter = null } = error;
    result.error =
      error instanceof CallError
        ? { message, status, outcome, code, data, retry_after_ms: retryAfter }
        : { message, outcome: "local" };
  });
  if ("reply" in result) result.absent = result.reply === undefined;
  console.log(stringify(result));
}
process.exit();
