"""The session store of examples/sessions in Python: the process that owns a user's name keeps the user's session.

It connects to the node beside it by MessagePack-RPC, and needs the package msgpack (Debian: python3-msgpack).
"""

import os
import socket

import msgpack

visits = {}  # by user


def visit(user, _):
    """Counts a visit, and returns the session."""
    visits[user] = visits.get(user, 0) + 1
    return {"user": user, "visits": visits[user], "node": node}


METHODS = {"sessions.Visit": visit}


def call(method, params):
    """Returns the (error, result) pair of a call."""
    if method not in METHODS:
        return "Unimplemented: there is no " + method, None
    try:
        return None, METHODS[method](*params)
    except Exception as error:  # one failed call must not crash the app
        return "Internal: %r" % error, None


if "MESHNODE_SOCKET" in os.environ:  # needs no certificate, even if the node uses TLS
    mesh = socket.socket(socket.AF_UNIX)
    mesh.connect(os.environ["MESHNODE_SOCKET"])
else:
    host, port = os.environ.get("MESHNODE_ADDR", "127.0.0.1:7101").rsplit(":", 1)
    mesh = socket.create_connection((host.strip("[]"), int(port)))
    mesh.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)  # or a reply may wait 40 ms for the ACK of the previous one
mesh.sendall(msgpack.packb([0, 1, "mesh.Serve", [{"services": ["sessions"]}]]))
messages = msgpack.Unpacker()
while data := mesh.recv(65536):  # EOF: the node has exited
    messages.feed(data)
    for kind, number, *rest in messages:
        if kind == 0:  # a call of a method
            mesh.sendall(msgpack.packb([1, number, *call(*rest)]))
        elif rest[0]:  # mesh.Serve was refused
            raise SystemExit(rest[0][1])
        else:
            node = rest[1]["node"]
