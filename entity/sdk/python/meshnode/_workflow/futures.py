"""The futures that a workflow's function can hold."""

import asyncio
import sys
from collections.abc import Collection, Generator, Iterator
from typing import TYPE_CHECKING, Any, TypeVar, cast

from .outcome import is_cancellation

if TYPE_CHECKING:
    from .branch import Branch
    from .loop import Loop

T = TypeVar("T")


class Future(asyncio.Future[T]):
    """Hashes by order of creation, so that a set of them has the same order in each execution."""

    awaits: Collection["Future[Any]"] = ()
    """The futures for whose end it waits, if they are known."""
    unclaimed_in: "Branch | None" = None
    """The branch that has begun it, until the function awaits, reads or cancels it."""
    was_read = False
    observed = False
    """Whether the function has asked for its result or its error."""

    def __init__(self, *args: Any, loop: "Loop", **options: Any) -> None:
        self.number = next(loop.numbers)
        super().__init__(*args, loop=loop, **options)

    def __hash__(self) -> int:
        return self.number

    def expect_await(self, branch: "Branch") -> None:
        self.unclaimed_in = branch
        branch.unclaimed[self] = None

    def claim(self) -> None:
        """Note that the function has not forgotten it."""
        if self.unclaimed_in:
            del self.unclaimed_in.unclaimed[self]
            self.unclaimed_in = None

    def add_done_callback(self, callback: Any, /, **options: Any) -> None:
        self.claim()
        if getattr(callback, "__qualname__", "").startswith(("as_completed.", "_AsCompleted")):
            cast("Loop", self.get_loop()).note_as_completed(self)
        super().add_done_callback(callback, **options)

    def result(self) -> T:
        self.claim()
        is_gather = sys._getframe(1).f_code.co_name == "_done_callback"  # see Gathering.mark_read
        if self.done() and not is_gather:
            self.mark_read()
        return super().result()

    def exception(self) -> BaseException | None:
        self.claim()
        self.observed = True
        return super().exception()

    def mark_read(self) -> None:
        self.was_read = True
        self.observed = True

    def abort(self) -> None:
        """Cancel it on behalf of its waiter, unless it has a shield."""
        self.cancel()

    def wake(self, _: object) -> None:
        if not self.done():
            self.set_result(cast(T, None))

    def leaves(self) -> Iterator["Future[Any]"]:
        """Yield the operations, branches and plain futures on which its end depends."""
        if not self.awaits:
            yield self
        for future in self.awaits:
            yield from future.leaves()

    def belongs_to(self, branch: "Branch") -> bool:
        return False


class Work(Future[T]):
    """An operation, a branch or a gather. Its waiter resumes only once it has ended."""

    def __await__(self) -> Generator[Any, None, T]:
        yield from join([self]).__await__()
        return self.result()


async def join(futures: Collection[Future[Any]]) -> None:
    """Wait for the end of all futures. If asyncio interrupts that, abort them, and still wait."""
    interruption = None
    for future in futures:
        while not future.done():
            waiter = waiter_for(future)
            waiter.awaits = futures
            try:
                await waiter
            except asyncio.CancelledError as error:
                interruption = error
                for other in futures:
                    other.abort()
    if interruption:
        raise interruption


def waiter_for(future: Future[Any]) -> Future[None]:
    """Return a future that ends after the given one, and can be cancelled without it."""
    waiter: Future[None] = Future(loop=cast("Loop", future.get_loop()))
    waiter.awaits = [future]
    future.add_done_callback(waiter.wake)
    return waiter


NativeGathering: Any = vars(asyncio.tasks)["_GatheringFuture"]


class Gathering(Work[Any], NativeGathering):  # type: ignore[misc]
    """The result of asyncio.gather. Like run.all, it cancels and awaits the rest after a failure.

    While it is not done, gather reports each child's failure, and the last child's end.
    """

    _failure: BaseException | None = None  # the first, but a real error replaces a cancellation

    @classmethod
    def adopt(cls, future: Any, children: list[Future[Any]], loop: "Loop") -> None:
        future.__class__ = cls
        future.number = next(loop.numbers)
        future.awaits = children

    def cancel(self, msg: Any = None) -> bool:
        self.claim()
        return super().cancel(msg)

    def set_exception(self, error: Any) -> None:
        if self._failure is None:
            self._failure = error
            self.abort()
        elif is_cancellation(self._failure) and not is_cancellation(error):
            self._failure = error
        if all(child.done() for child in self.awaits):
            super().set_exception(cast(BaseException, self._failure))

    def set_result(self, result: Any) -> None:
        if self._failure is None:
            super().set_result(result)
        else:
            super().set_exception(self._failure)

    def abort(self) -> None:
        for child in self.awaits:
            child.abort()

    def mark_read(self) -> None:
        """The function gets the children's values only now, and never after a failure."""
        if self._failure is None:
            for child in self.awaits:
                child.mark_read()
