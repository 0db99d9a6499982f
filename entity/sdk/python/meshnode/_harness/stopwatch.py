"""Measures the time that moves the node's clock. Times are in seconds."""

import gc
import sys
import time
from functools import partial
from types import FrameType

# Bound before a test mocks them. freezegun would also replace a plain alias.
monotonic = partial(time.monotonic)
wall_time = partial(time.time)
_cpu_time = partial(time.process_time)

_MAX_GAP = 0.05  # a longer one between two readings means that no thread could run
# The functions in which debuggers wait for their users, with the prefixes of their modules.
_DEBUGGERS = {
    "interaction": ("pdb", "pudb", "idlelib"),
    "do_wait_suspend": ("pydevd", "_pydevd", "debugpy", "__main__"),
}
# There, a garbage collection inside sys._current_frames can deadlock (CPython issue 106883).
_FRAMES_NEED_GC_OFF = sys.version_info[:2] == (3, 11)


class Stopwatch:
    """A handler that blocks takes time, as in production. A stopped process takes none.

    Its owner reads it far more often than _MAX_GAP, from one thread at a time.
    """

    def __init__(self) -> None:
        self.paused = False
        self._time = monotonic()
        self._cpu = _cpu_time()

    def read(self) -> float:
        """Return the time since the previous reading."""
        gap = monotonic() - self._time
        computed = _cpu_time() - self._cpu
        self._time += gap
        self._cpu += computed
        if self.paused:
            return 0
        # Native code can hold the interpreter's lock, and may share its processor.
        was_computing = computed > gap / 4
        return gap if was_computing else min(gap, _MAX_GAP)


def at_breakpoint() -> bool:
    """Report whether a debugger has suspended any thread."""
    stops_gc = _FRAMES_NEED_GC_OFF and gc.isenabled()
    if stops_gc:
        gc.disable()
    try:
        return any(map(_is_suspended, sys._current_frames().values()))
    finally:
        if stops_gc:
            gc.enable()


def _is_suspended(frame: FrameType | None) -> bool:
    while frame:
        modules = _DEBUGGERS.get(frame.f_code.co_name)
        if modules and frame.f_globals.get("__name__", "").startswith(modules):
            return True
        frame = frame.f_back
    return False
