"""The threads of plain handlers."""

import asyncio
import concurrent.futures
import contextvars
import functools
import weakref
from collections import defaultdict
from collections.abc import Callable, Generator
from contextlib import closing
from typing import TYPE_CHECKING, Any

from .._common import django
from .._common.errors import EntityError, log
from .context import Context

if TYPE_CHECKING:
    from .run import Run

MAX_THREADS = 1024  # of each pool


class Pool:
    """Threads start on demand.

    With asyncio's small default pool, a few slow keys would block the rest.
    """

    def __init__(self) -> None:
        self.threads = concurrent.futures.ThreadPoolExecutor(MAX_THREADS, "meshnode")
        self.runs: set[Run] = set()

    def call(self, run: "Run", function: Callable[[], Any]) -> "asyncio.Future[Any]":
        """Call a function for a run, in a thread with the current context variables."""
        if len(self.runs) >= MAX_THREADS and all(other.cancelled for other in self.runs.copy()):
            detail = (
                f"all {MAX_THREADS} threads are stuck in cancelled handlers; "
                "give blocking calls a timeout, or poll ctx.cancelled"
            )
            log.error("%s: %s", run.call["method"], detail)
            raise EntityError(503, detail)
        variables = contextvars.copy_context()
        # The executor's callbacks would otherwise keep the scope alive.
        job = functools.partial(variables.run, self._work, run, function)
        work = contextvars.Context().run(lambda: self.threads.submit(job))
        run.thread_work = weakref.ref(work)
        return contextvars.Context().run(lambda: asyncio.wrap_future(work, loop=run.loop))

    def _work(self, run: "Run", function: Callable[[], Any]) -> Any:
        self.runs.add(run)
        try:
            return django.with_cleanup(function)
        except (StopIteration, GeneratorExit, concurrent.futures.CancelledError) as error:
            # A future cannot carry these.
            raise RuntimeError(f"the handler raised {type(error).__name__}") from error
        finally:
            self.runs.remove(run)


# By whether a handler has participants, and whether it is a query. Transactions wait for
# participants, which have none of their own, and methods for queries. In one pool, the waiting
# handlers could hold all threads.
pools: defaultdict[tuple[bool, bool], Pool] = defaultdict(Pool)


def drain(ctx: Context[Any], generator: Generator[Any, None, Any]) -> Any:
    """Send a generator's values as chunks, and return its result."""
    with closing(generator):
        while True:
            try:
                ctx.chunk(next(generator))
            except StopIteration as stop:
                return stop.value
