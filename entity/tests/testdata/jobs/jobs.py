"""The app of entity/tests/sdk. A request names a file, whose creation lets the call continue."""

import asyncio
import os
import threading
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from meshnode import Entity, serve

waiting = set()
job = Entity("job", state={"count": 0}, storage=os.getenv("STORAGE", "durable"))
job.method("OldName")(lambda ctx: "old reply")
job.method("Where")(
    lambda ctx: {
        "pid": os.getpid(),
        "node": os.getenv("MESHNODE_NAME"),
        "worker": os.getenv("MESHNODE_APP_WORKER"),
    }
)


@job.method("Add")
def add(ctx):
    ctx.state["count"] += 1
    return ctx.state["count"]


@job.method("Hold", timeout="1m")
async def hold(ctx, file):
    await ctx.chunk(os.getpid())
    while not os.path.exists(file):
        await asyncio.sleep(0.01)
    return add(ctx)


@job.method("Wait", timeout="1m")
async def wait(ctx, file):
    waiting.add(ctx.key)
    await asyncio.sleep(0.02 if os.path.exists(file) else 60)
    return add(ctx)


@job.method("Crash", timeout="1m")
async def crash(ctx, file):
    while len(waiting) < 499 and not os.path.exists(file):
        await asyncio.sleep(0.01)
    open(file, "w").close()
    os._exit(1)


@job.method("Block", timeout="1s")
async def block(ctx):
    add(ctx)
    time.sleep(3600)


class Page(BaseHTTPRequestHandler):
    def do_POST(self):
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(200)
        self.end_headers()
        self.wfile.write(f"page {self.path}".encode())


if "WEB" in os.environ:
    threading.Thread(
        target=ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Page).serve_forever,
        daemon=True,
    ).start()
serve(job)
