import { Harness } from "meshnode/testing";
import { expect, test } from "vitest";
import { cart, checkout, stock } from "./shop.js";

test.for([...Array(50).keys()])("a cart starts empty and takes item %i", async (number) => {
  await using mesh = await Harness.start([cart, stock, checkout], { faults: true });
  await mesh.call("cart.Add", "alice", { item: `tea-${number}` });
  expect(await mesh.entity(cart, "alice").state()).toEqual({ items: [`tea-${number}`] });
});
