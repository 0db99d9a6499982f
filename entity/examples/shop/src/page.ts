// Runs in the browser. The client's requests and replies get their types from the entities.
import { Client } from "meshnode";
import type { Board, Shop } from "./app.js";
import { catalog, type Item, type Product, total } from "./catalog.js";

const client = new Client<Shop>({ addresses: location.origin });
sessionStorage.customer ??= crypto.randomUUID().slice(0, 6);
const customer: string = sessionStorage.customer;
const element = (id: string) => document.getElementById(id)!;
const describe = (items: Item[]) =>
  items.map((item) => `${item.quantity} × ${item.product}`).join(", ");

function row(...cells: (string | Node)[]) {
  const tr = document.createElement("tr");
  for (const cell of cells) tr.insertCell().append(cell);
  return tr;
}

async function showCart() {
  const [{ items }, balance] = await Promise.all([
    client.call("cart.Get", customer),
    fetch(`/balance/${customer}`).then((reply) => reply.text()),
  ]);
  element("wallet").textContent = `You are customer ${customer}, and you have $${balance}.`;
  element("cart").textContent =
    items.length > 0 ? `${describe(items)}: $${total(items)}` : "Your cart is empty.";
  element("checkout").toggleAttribute("disabled", items.length === 0);
  element("error").textContent = "";
}

function showBoard({ sold, orders }: Board) {
  const products = (Object.keys(catalog) as Product[]).map((product) => {
    const { price, supply } = catalog[product];
    const add = Object.assign(document.createElement("button"), {
      textContent: "Add",
      ariaLabel: `Add a ${product}`,
    });
    add.onclick = () => client.call("cart.Add", customer, product).then(showCart);
    return row(
      `${product} $${price}`,
      `${supply - (sold[product] ?? 0)}`,
      `${sold[product] ?? 0}`,
      add,
    );
  });
  element("stock").replaceChildren(...products);
  element("orders").replaceChildren(
    ...orders.map((order) => row(order.id, describe(order.items), order.status)),
  );
}

window.onunhandledrejection = (event) => (element("error").textContent = event.reason.message);
element("checkout").onclick = () => client.call("cart.Checkout", customer).then(showCart);

// The subscription reconnects by itself. After a reconnection or missed events, read the state
// again.
for await (const notice of client.subscribe<Board>("board", "shop")) {
  if (notice.type === "event") {
    showBoard(notice.data);
  } else {
    await client.call("board.Get", "shop").then(showBoard, console.error);
  }
  void showCart();
}
