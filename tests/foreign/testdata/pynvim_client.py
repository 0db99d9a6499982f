"""pynvim's MessagePack-RPC session against a node: pynvim_client.py HOST PORT OTHER."""

import sys

from pynvim.msgpack_rpc import tcp_session

PIPELINED = 1000


host, port, other = sys.argv[1], int(sys.argv[2]), sys.argv[3]
session = tcp_session(host, port)  # greets as to Neovim, with a notification that no node knows
session.error_wrapper = lambda error: Exception(error[1])  # as pynvim does for Neovim's errors
request = session.request


def same(got, want):
    if got != want:
        raise AssertionError(f"got {got!r}, want {want!r}")


def fails(code, *call):
    try:
        request(*call)
    except Exception as error:
        same(str(error).split(": ")[0], code)
        assert request("mesh.Ping")["node"], "the connection lives on"
        return
    raise AssertionError(f"{call!r} did not fail")


def peer():
    same(request("mesh.Ping", {}, {"peer": other})["node"], other)


def owner():
    own = request("mesh.Ping")["node"]
    keys = [f"key-{i}" for i in range(50)]
    found = request("mesh.Owner", {"keys": keys, "n": 1})["owners"]
    one = next(o for o in found if o["owners"][0] != own)
    reply = request("mesh.Echo", {"data": b"hello"}, {"key": one["key"]})
    same((reply["node"], reply["data"]), (one["owners"][0], b"hello"))


def every_byte():
    data = bytes(range(256))
    same(request("mesh.Echo", {"data": data}, {"key": "bytes", "timeout_ms": 5000})["data"], data)


def pipelined():
    replies, inner = {}, session._async_session

    def take(i):
        def done(error, result):
            replies[i] = error or result["data"]
            if len(replies) == PIPELINED:
                session.stop()

        return done

    for i in range(PIPELINED):
        args = [{"data": b"%d" % i}, {"key": f"key-{i}"}]
        inner.request("mesh.Echo", args, take(i))
    inner.run(lambda *_: None, lambda *_: None)
    same(replies, {i: b"%d" % i for i in range(PIPELINED)})


def notification():
    def calls():
        return request("mesh.Stats")["counters"]["mprpc_calls"]

    before = calls()
    request("mesh.Echo", {"data": b"x"}, async_=True)
    same(calls(), before + 2)  # it, and the question


CASES = {
    "a peer by name": peer,
    "the owner of a key, through another node": owner,
    "every byte": every_byte,
    "an unknown method": lambda: fails("Unimplemented", "no.Such"),
    "an unknown option": lambda: fails("InvalidArgument", "mesh.Ping", {}, {"color": "red"}),
    "an unknown peer": lambda: fails("Unavailable", "mesh.Ping", {}, {"peer": "nobody"}),
    f"{PIPELINED} requests at once": pipelined,
    "a notification": notification,
}

failed = 0
for name, case in CASES.items():
    try:
        case()
        print("ok", name)
    except Exception as error:
        failed += 1
        print(f"FAIL {name}: {type(error).__name__}: {error}")
print(f"{len(CASES) - failed} passed, {failed} failed")
sys.stdout.flush()
sys.exit(1 if failed else 0)
