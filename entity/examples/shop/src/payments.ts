// A stand-in for an external payment provider. It applies each request, but fails its first
// attempt.
import { createServer } from "node:http";
import { json } from "node:stream/consumers";
import { setTimeout } from "node:timers/promises";
import { paymentsPort, webhookSecret, webPort } from "./config.js";

export type Payment = { order: string; customer: string; amount: number };

const seen = new Set<unknown>(); // idempotency keys
let charges: Payment[] = [];
const balance = (customer: string) =>
  charges.reduce((left, c) => (c.customer === customer ? left - c.amount : left), 100);

async function charge(payment: Payment) {
  const paid = payment.amount <= balance(payment.customer);
  if (paid) charges.push(payment);
  const body = JSON.stringify({ order: payment.order, paid });
  const notify = () =>
    fetch(`http://127.0.0.1:${webPort}/webhook`, {
      method: "POST",
      headers: { authorization: webhookSecret },
      body,
    });
  do {
    await setTimeout(1000);
  } while (!(await notify().catch(() => undefined))?.ok);
}

createServer(async (req, res) => {
  if (req.url!.startsWith("/balance/")) {
    return res.end(`${balance(req.url!.slice("/balance/".length))}`);
  }
  const payment = (await json(req).catch(() => undefined)) as Payment | undefined;
  if (!payment) return res.writeHead(400).end();
  if (seen.has(req.headers["idempotency-key"])) return res.end();
  seen.add(req.headers["idempotency-key"]);
  if (req.url === "/charge") void charge(payment);
  if (req.url === "/refund") charges = charges.filter((c) => c.order !== payment.order);
  res.writeHead(503).end();
}).listen(paymentsPort, "127.0.0.1");
