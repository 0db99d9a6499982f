"""Covers the client's retry budget, in virtual time."""

import asyncio
import math
import selectors
import unittest
from collections.abc import AsyncIterator, Callable, Iterable
from typing import Any
from unittest import mock

from meshnode import AsyncClient, CallError
from meshnode._client.transport import Endpoint


def rejection(delay: float = 0.05) -> CallError:
    return CallError("busy", "not-executed", 429, "ResourceExhausted", retry_after=delay)


class VirtualClock(selectors.SelectSelector):
    """Skips the time in which an event loop would sleep."""

    now = 0.0

    def select(self, timeout: float | None = None) -> list[Any]:
        assert timeout is not None, "nothing would wake the loop"
        self.now += timeout
        return []


class OverloadTest(unittest.TestCase):
    def setUp(self) -> None:
        self.clock = VirtualClock()
        self.loop = asyncio.SelectorEventLoop(self.clock)
        self.addCleanup(self.loop.close)
        self.attempts: list[float] = []  # their times
        self.answer: Callable[[str], CallError | None] = lambda _key: rejection()

        async def request(_self: Endpoint, _verb: str, path: str, *_: Any) -> AsyncIterator[bytes]:
            self.attempts.append(self.clock.now)
            await asyncio.sleep(0)
            if error := self.answer(path.partition("=")[2]):
                raise error
            yield b"1"

        self.patch(mock.patch.object(Endpoint, "request", request))
        self.patch(mock.patch("time.monotonic", lambda: self.clock.now))

    def patch(self, patcher: Any) -> None:
        patcher.start()
        self.addCleanup(patcher.stop)

    def call_all(self, client: AsyncClient, keys: Iterable[Any], interval: float = 0) -> list[Any]:
        """Start a call to each key, and return their replies and errors."""

        async def run() -> list[Any]:
            calls = []
            for key in keys:
                calls.append(asyncio.ensure_future(client.call("c.Add", str(key))))
                await asyncio.sleep(interval)
            return list(await asyncio.gather(*calls, return_exceptions=True))

        return self.loop.run_until_complete(run())

    def test_five_times_the_capacity_causes_a_tenth_more_attempts(self) -> None:
        free_at = 0.0

        def answer(_key: str) -> CallError | None:
            nonlocal free_at
            if self.clock.now < free_at:
                return rejection()
            free_at = self.clock.now + 0.005
            return None

        self.answer = answer
        results = self.call_all(AsyncClient("http://a", socket=False), range(2000), interval=0.001)
        self.assertAlmostEqual(len(self.attempts) / len(results), 1.1, delta=0.01)
        error = next(result for result in results if result != 1)
        self.assertEqual(
            (error.status, error.code, error.outcome, error.retry_after),
            (429, "ResourceExhausted", "not-executed", 0.05),
        )

    def test_retries_are_spread_over_one_to_two_times_the_delay(self) -> None:
        self.answer = lambda _key: rejection(0.5) if self.clock.now == 0 else None
        results = self.call_all(
            AsyncClient("http://a", socket=False, retry_budget=math.inf), range(200)
        )
        self.assertEqual(results, [1] * 200)
        self.assertTrue(0.5 <= self.attempts[200] < 0.6, self.attempts[200])
        self.assertTrue(0.9 < self.attempts[-1] <= 1, self.attempts[-1])

    def test_a_batch_that_takes_longer_than_retry_for_completes(self) -> None:
        served = 0

        def answer(_key: str) -> CallError | None:
            nonlocal served
            if served > 200 * self.clock.now:
                return rejection()
            served += 1
            return None

        self.answer = answer
        client = AsyncClient("http://a", socket=False, retry_for=3)

        async def batch() -> list[Any]:
            return list(await asyncio.gather(*(client.call("c.Add", "k") for _ in range(2000))))

        self.assertEqual(self.loop.run_until_complete(batch()), [1] * 2000)

    def test_a_batch_outlasts_long_delays_also_within_its_budget(self) -> None:
        served_at = -math.inf

        def answer(_key: str) -> CallError | None:
            nonlocal served_at
            if self.clock.now < served_at + 1:
                return rejection(5)
            served_at = self.clock.now
            return None

        self.answer = answer
        self.patch(mock.patch("random.uniform", return_value=1.9))  # waits of 9.5 s
        # The first calls are rejected before the last ones begin.
        results = self.call_all(AsyncClient("http://a", socket=False), range(8))
        self.assertEqual(results, [1] * 8)

    def test_other_calls_do_not_keep_a_rejected_one_retrying(self) -> None:
        self.answer = lambda key: rejection() if key == "0" and self.clock.now < 4 else None
        results = self.call_all(AsyncClient("http://a", socket=False, retry_for=3), range(60), 0.1)
        self.assertIsInstance(results[0], CallError)

    def test_a_queue_that_keeps_growing_is_bounded(self) -> None:
        async def request(*_: Any) -> AsyncIterator[bytes]:
            await asyncio.sleep(5)
            yield b"1"

        self.patch(mock.patch.object(Endpoint, "request", request))
        results = self.call_all(AsyncClient("http://a", socket=False), range(15_000), 0.001)
        statuses = [result.status for result in results if result != 1]
        self.assertEqual(set(statuses), {429})
        self.assertAlmostEqual(len(statuses), 2000, delta=10)

    def test_a_lone_call_is_retried_for_as_long_as_it_may(self) -> None:
        self.patch(mock.patch("random.uniform", min))  # the shortest waits
        self.answer = lambda _key: rejection() if self.clock.now < 14 else None
        self.assertEqual(self.call_all(AsyncClient("http://a", socket=False), ["k"]), [1])

    def test_a_spent_budget_does_not_stop_a_failover(self) -> None:
        answers = {
            "failed": [
                CallError("refused", "not-executed"),
                CallError("down", "not-executed", 503),
            ],
            "unresolved": [CallError("broken", "unknown"), rejection()],
            "rejected": [rejection()],
        }
        remaining = {key: iter(errors) for key, errors in answers.items()}
        self.answer = lambda key: next(remaining[key], None) if key in answers else rejection()
        results = self.call_all(
            AsyncClient("http://a", socket=False, retry_budget=0), [*range(20), *answers]
        )
        self.assertEqual([result == 1 for result in results[20:]], [True, True, False])
