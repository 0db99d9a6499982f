// cart.py in JavaScript, for Node.js without packages.

const http = require("node:http");

const carts = new Map(); // by customer: how many of each item

const methods = {
  // Puts items into the cart, and returns its contents.
  "/cart.Add"(customer, { item, n = 1 }) {
    if (!item) throw new Error('want an item, such as {"item": "tea"}');
    const cart = carts.get(customer) ?? { __proto__: null };
    cart[item] = (cart[item] ?? 0) + n;
    carts.set(customer, cart);
    return methods["/cart.Show"](customer);
  },
  // Returns the cart's contents.
  "/cart.Show"(customer) {
    return { items: carts.get(customer) ?? {}, served_by: process.pid };
  },
};

const server = http.createServer(async (request, response) => {
  let status = 200;
  let value;
  try {
    const body = Buffer.concat(await request.toArray());
    const method = Object.hasOwn(methods, request.url) && methods[request.url];
    if (method) {
      value = method(decodeURIComponent(request.headers["mesh-key"] ?? ""), JSON.parse(body) ?? {});
    } else {
      [status, value] = [501, { detail: `there is no ${request.url.slice(1)}` }];
    }
  } catch (error) {
    [status, value] = [400, { detail: error.message }];
  }
  response.writeHead(status, { "Content-Type": "application/json" }).end(JSON.stringify(value));
});
server.listen(process.env.PORT ?? 3000, "127.0.0.1");
