"""The threads of plain handlers."""

import concurrent.futures
from collections import defaultdict
from collections.abc import Generator
from contextlib import closing
from typing import TYPE_CHECKING, Any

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
