"""A shopping cart for each customer, in the memory of one process.

The mesh sends every call for a customer to the one process that owns that customer, so a plain
dictionary is enough.
"""

import json
import os
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.parse import unquote

carts = {}  # by customer: how many of each item
lock = threading.Lock()


def add(customer, request):
    """Puts items into the cart, and returns its contents."""
    if not request.get("item"):
        raise ValueError('want an item, such as {"item": "tea"}')
    with lock:
        cart = carts.setdefault(customer, {})
        cart[request["item"]] = cart.get(request["item"], 0) + request.get("n", 1)
        return {"items": dict(cart), "served_by": os.getpid()}


def show(customer, _):
    """Returns the cart's contents."""
    with lock:
        return {"items": dict(carts.get(customer, {})), "served_by": os.getpid()}


METHODS = {"/cart.Add": add, "/cart.Show": show}


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"  # keeps connections open
    disable_nagle_algorithm = True  # or the body waits 40 ms for the ACK of the headers

    def do_POST(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        method = METHODS.get(self.path)
        if method is None:
            return self.answer(501, {"detail": "there is no " + self.path[1:]})
        try:
            self.answer(200, method(unquote(self.headers.get("Mesh-Key", "")), json.loads(body)))
        except (ValueError, TypeError, AttributeError) as error:
            self.answer(400, {"detail": str(error)})

    def answer(self, status, value):
        text = json.dumps(value).encode()
        self.send_response(status)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(text)))
        self.end_headers()
        self.wfile.write(text)

    def log_message(self, *_):
        pass  # do not log each request


if __name__ == "__main__":
    ThreadingHTTPServer(("127.0.0.1", int(os.environ.get("PORT", 3000))), Handler).serve_forever()
