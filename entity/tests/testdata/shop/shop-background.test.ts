import { Harness } from "meshnode/testing";
import { expect, test } from "vitest";
import { cart, checkout, stock } from "./shop.js";

const start = () =>
  Harness.start([cart, stock, checkout], { faults: true, now: "2030-01-01T10:00Z" });

test.for([...Array(47).keys()])("a reservation lowers a stock of %i", async (level) => {
  await using mesh = await start();
  await mesh.entity(stock, "tea").setState({ level });
  await mesh.call("cart.Add", "alice", { item: "tea" });
  await mesh.settle();
  expect(await mesh.entity(stock, "tea").state()).toEqual({ level: level - 1 });
});

test("a checkout reminds after 30 days", async () => {
  await using mesh = await start();
  const run = mesh.workflow(checkout, "order-1");
  await run.start({ user: "alice" });
  expect(await run.result()).toBe("reminded");
});

test("the stock rises daily", async () => {
  await using mesh = await start();
  await mesh.call("stock.Open", "tea");
  await mesh.advance("30d");
  expect(await mesh.entity(stock, "tea").state()).toEqual({ level: 30 });
});

test("a cart expires", async () => {
  await using mesh = await start();
  await mesh.call("cart.Add", "alice", { item: "tea" });
  await mesh.advance("30d");
  expect(await mesh.entity(cart, "alice").exists()).toBe(false);
});
