"""Keeps a forked child, as of multiprocessing, from acting as its parent."""

import os
import signal
import threading
import weakref
from typing import Any

sockets: set[Any] = set()  # to the node; a child's copy would hide the parent's death
# The protocols of clients.
# A child that closed one would remove it from the selector of its parent's loop.
connections: weakref.WeakSet[Any] = weakref.WeakSet()
# The handlers that serve has replaced. Its own would stop the parent.
handlers: dict[signal.Signals, Any] = {}
_forking = threading.local()


def _block_signals() -> None:
    # A signal may arrive before _detach has run.
    _forking.mask = signal.pthread_sigmask(signal.SIG_BLOCK, list(handlers))


def _unblock_signals() -> None:
    signal.pthread_sigmask(signal.SIG_SETMASK, _forking.mask)


def _detach() -> None:
    while handlers:
        number, handler = handlers.popitem()
        signal.signal(number, handler or signal.SIG_DFL)
        signal.set_wakeup_fd(-1)
    _unblock_signals()
    transports = [c.transport for c in connections if c.transport]
    sockets.update(t.get_extra_info("socket") for t in transports if not t.is_closing())
    while sockets:
        if (descriptor := sockets.pop().fileno()) >= 0:
            with open(os.devnull) as null:  # the socket object still owns the number
                os.dup2(null.fileno(), descriptor, inheritable=False)


if hasattr(os, "register_at_fork"):
    os.register_at_fork(
        before=_block_signals, after_in_parent=_unblock_signals, after_in_child=_detach
    )
