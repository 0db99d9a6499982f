"""Drives the Python client: one operation per line of input, one result per line of output."""

import json
import sys
from itertools import islice

from meshnode import CallError, Canceled, Client

clients, subscriptions = {}, {}  # by user
held = cursor = None


def run(step, result):
    global clients, subscriptions, held, cursor
    client = clients.get(user := step.get("as"))
    op, target = step["op"], [step[name] for name in ("method", "key", "request") if name in step]
    options = {
        name: step[name] for name in ("idempotency_key", "after", "delay", "id") if name in step
    }
    if "timeout_ms" in step:
        options["timeout"] = step["timeout_ms"] / 1000
    if op == "connect":
        tokens = {
            None: step.get("token"),
            **{name: lambda token=token: token for name, token in step.get("users", {}).items()},
        }
        clients = {
            name: Client(
                step["addresses"],
                retry_for=step["retry_ms"] / 1000,
                socket=step.get("socket", True),
                **({"token": token} if token else {}),
            )
            for name, token in tokens.items()
        }
        subscriptions, held = {}, None
    elif op == "call":
        result["reply"] = client.call(*target, **options)
    elif op == "send":
        result["id"] = client.send(*target, **options)
    elif op == "workflow":
        reply = getattr(client.workflow("script", step["key"]), step["method"])(
            *step.get("args", []), **step.get("options", {})
        )
        result["reply"] = reply if step["method"] == "result" else reply["status"]
    elif op == "find":
        filters = {
            name.replace("from", "from_"): value for name, value in step.get("filter", {}).items()
        }
        page = client.find(
            "shelf",
            step.get("index", "value"),
            **filters,
            key_prefix=step["key"],
            cursor=step.get("resume") and cursor,
        )
        cursor = page.next
        result.update(
            found=[[m.key[len(step["key"]) :], m.value] for m in page.entities],
            more=bool(cursor),
            incomplete=page.incomplete,
            reason=page.reason,
        )
    elif op == "stream":
        stream, result["chunks"] = client.stream(*target, **options), []
        for chunk in stream:
            result["chunks"].append(chunk)
            if len(result["chunks"]) == step.get("take"):
                return
        result["reply"] = stream.reply
    elif op == "hold":
        held = iter(client.stream(*target, **options))
        result["chunks"] = [next(held)]
    elif op == "unsubscribe":
        subscriptions[user].close()
    elif op == "presence":
        notice = next(
            n
            for n in subscriptions[user]
            if n.type == "presence" and len(n.presence) == step["take"]
        )
        result["presence"] = {entry.user: entry.value for entry in notice.presence}
    else:
        if op == "subscribe":
            subscriptions[user] = client.subscribe(
                step["kind"],
                step["key"],
                **{name: step[name] for name in step.keys() & {"presence"}},
            )
        notices = islice((n for n in subscriptions[user] if n.type != "presence"), step["take"])
        result["notices"] = [
            ["transient " * n.transient + n.type, n.seq, n.data if n.type == "event" else n.missed]
            for n in notices
        ]


for line in sys.stdin.buffer:
    result = {}
    try:
        run(json.loads(line), result)
    except CallError as e:
        result["error"] = {
            "message": str(e),
            "status": e.status,
            "outcome": e.outcome,
            "code": e.code,
            "data": e.data,
            "retry_after_ms": e.retry_after and round(e.retry_after * 1000),
        }
    except (Canceled, TypeError, ValueError) as e:
        result["error"] = {"message": str(e), "outcome": "local"}
    if "reply" in result:
        result["absent"] = result["reply"] is None  # Python has one value for both
    print(json.dumps(result), flush=True)
