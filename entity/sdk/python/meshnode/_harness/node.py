"""The process of a harness's node."""

import itertools
import sys
import threading
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import suppress
from io import BufferedReader, FileIO
from pathlib import Path
from subprocess import PIPE, Popen
from typing import Any, cast

from .._common import fork
from .._common.json import dumps, loads
from .binary import FOREIGN, check_greeting, find_binary, unusable
from .endpoints import HarnessEndpoint
from .stopwatch import Stopwatch, at_breakpoint

_CONTROL_PREFIX = b'{"harness":'
_REPORT_INTERVAL = 0.004  # seconds
_START_ID = 0  # under which the node's start waits, like a command


class Node:
    """Threads serve its pipes, so that it keeps time while an event loop is blocked.

    Invariant: once the node is ready, a report of the elapsed time precedes all that is written.
    """

    def __init__(
        self, arguments: list[str], folder: Path | None, deliver: Callable[[bytes], object]
    ) -> None:
        """deliver gets each line of the app connection, in another thread."""
        self._binary = find_binary()
        try:
            self._process = Popen(
                [self._binary, *arguments],
                cwd=folder,
                bufsize=0,
                stdin=PIPE,
                stdout=PIPE,
                stderr=PIPE,
                start_new_session=True,  # Ctrl-C in a debugger must not stop it
            )
        except OSError as error:
            raise unusable(self._binary, f"cannot be run ({error.strerror})") from None
        self.stdin = cast(FileIO, self._process.stdin)
        self.endpoint: HarnessEndpoint | None = None  # set once the node is ready
        self._deliver = deliver
        self._ids = itertools.count(_START_ID + 1)
        self._greeted = False
        self._startup_log = ""
        self._stopped = threading.Event()
        # Guards stdin and the stopwatch. The reader never takes it while the node runs.
        self._writing = threading.Lock()
        self._stopwatch: Stopwatch | None = None
        # Guards the next two. There are no waiters after a failure.
        self._lock = threading.Lock()
        self._failure: str | None = None
        self._waiters: dict[int, Future[Any]] = {}
        self.ready = self._expect(_START_ID)
        self._logger = _start_thread(self._read_log)
        _start_thread(self._read)

    def command(self, op: str, state: bytes | None = None, **members: Any) -> "Future[Any]":
        """Send a command, and return its future reply. state is JSON."""
        id = next(self._ids)
        text = dumps({"id": id, "op": op, **members}, op)
        if state:
            text = b'%b,"state":%b}' % (text[:-1], state)
        reply = self._expect(id)
        self.write(b"%b%b}\n" % (_CONTROL_PREFIX, text))
        return reply

    def write(self, data: bytes) -> None:
        with self._writing, suppress(OSError):  # the exit explains it
            if self._stopwatch and (elapsed := self._stopwatch.read()) > 0:
                data = b'%b{"op":"elapsed","ms":%f}}\n%b' % (_CONTROL_PREFIX, elapsed * 1000, data)
            while data and not self._failure:
                data = data[self.stdin.write(data) :]

    def stop(self, reason: str) -> None:
        """Kill the node, which has nothing to save. Only the first reason counts."""
        with self._lock:
            self._failure = self._failure or reason
            self._stopped.set()
            if self.endpoint:
                self.endpoint.fail(self._failure)
            self._process.kill()
            self._process.wait()
            while self._waiters:
                self._waiters.popitem()[1].set_exception(RuntimeError(self._failure))
        with self._writing:
            fork.sockets.discard(self.stdin)
            self.stdin.close()

    def _expect(self, id: int) -> "Future[Any]":
        reply: Future[Any] = Future()
        reply.set_running_or_notify_cancel()  # the node answers even if nobody waits any more
        with self._lock:
            if self._failure:
                raise RuntimeError(self._failure)
            self._waiters[id] = reply
        return reply

    def _report_time(self) -> None:
        stopwatch = self._stopwatch = Stopwatch()
        while not self._stopped.wait(_REPORT_INTERVAL):
            stopwatch.paused = at_breakpoint()
            self.write(b"")

    def _read(self) -> None:
        with BufferedReader(cast(FileIO, self._process.stdout)) as lines:
            try:
                for line in lines:
                    self._receive(line)
            except (RuntimeError, ValueError) as error:
                self.stop(str(error))
        self.stop(self._failure or self._exit_reason())

    def _receive(self, line: bytes) -> None:
        control = loads(line)["harness"] if line.startswith(_CONTROL_PREFIX) else {}
        if not self._greeted:
            check_greeting(self._binary, control)
            self._greeted = True
        elif control:
            self._answer(control)
        else:
            self._deliver(line)

    def _answer(self, answer: dict[str, Any]) -> None:
        with self._lock:
            waiter = self._waiters.pop(answer.get("id", _START_ID), None)
            if waiter is None:
                return
            if "address" in answer:
                self.endpoint = HarnessEndpoint(answer["address"])
                _start_thread(self._report_time)
        if answer.get("error"):
            waiter.set_exception(RuntimeError(answer["error"]))
        else:
            waiter.set_result(answer.get("reply"))

    def _read_log(self) -> None:
        with BufferedReader(cast(FileIO, self._process.stderr)) as lines:
            for line in lines:
                text = line.decode(errors="replace").rstrip()
                if self.endpoint:
                    with suppress(ValueError):  # the test runner has closed its capture
                        sys.stderr.write(f"meshnode: {text}\n")
                else:
                    self._startup_log += f"\n{text}"

    def _exit_reason(self) -> str:
        if not self._greeted:
            return str(unusable(self._binary, f"is {FOREIGN}"))
        self._logger.join()
        if not self.endpoint:
            return f"the harness cannot start:{self._startup_log}"
        return f"the harness's node has exited with {self._process.wait()}"


def _start_thread(target: Callable[[], None]) -> threading.Thread:
    thread = threading.Thread(target=target, name="meshnode-harness", daemon=True)
    thread.start()
    return thread
