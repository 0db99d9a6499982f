import { workflow } from "meshnode";
import { type Item, total } from "./catalog.js";
import { paymentsPort } from "./config.js";
import type { Payment } from "./payments.js";

/** One run per order. Its result is "confirmed", or why the order has failed. */
export const checkout = workflow(
  "checkout",
  async (run, { customer, items }: { customer: string; items: Item[] }) => {
    const payment = { order: run.id, customer, amount: total(items) };
    let status = "confirmed";
    try {
      // Without the shield, a cancellation would abort the request, and the refund could pass it.
      await run.step("charge", (attempt) => post("/charge", payment, attempt), { shield: true });
      const paid = await run.signal<boolean>("paid", { timeout: "10m" }); // from the webhook
      if (!paid) throw new Error(paid === false ? "declined" : "the payment timed out");
      await run.call("place", "order.Place", run.id, {
        products: items.map((item) => item.product),
        items,
      });
    } catch (error) {
      // Even a charge that has failed may have been applied. If it was not, the refund does
      // nothing.
      await run.step("refund", (attempt) => post("/refund", payment, attempt), { shield: true });
      status = (error as Error).message;
    }
    await run.call(
      "report",
      "board.AddOrder",
      "shop",
      { id: run.id, items, status },
      { shield: true },
    );
    return status;
  },
);

/** All attempts of a step have the same id, so the provider applies them once. */
async function post(
  path: string,
  payment: Payment,
  { id, signal }: { id: string; signal: AbortSignal },
) {
  const request = {
    method: "POST",
    headers: { "idempotency-key": id },
    body: JSON.stringify(payment),
    signal,
  };
  const reply = await fetch(`http://127.0.0.1:${paymentsPort}${path}`, request);
  if (!reply.ok) throw new Error(`the payment provider answered ${reply.status}`);
}
