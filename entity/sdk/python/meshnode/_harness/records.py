"""What a test can inspect. The defaults are the usual case, to keep comparisons short."""

from dataclasses import dataclass
from datetime import datetime, timedelta, timezone
from typing import Any, Literal

_EPOCH = datetime(1970, 1, 1, tzinfo=timezone.utc)


@dataclass(frozen=True)
class Message:
    """A message that a handler, a workflow or a client has sent, to a method such as "stock.Take".

    One with reply_to is "done" even if its handler has failed. error is that of the latest attempt,
    while the message is pending or dead.
    """

    method: str
    key: str
    request: Any = None
    state: Literal["pending", "done", "dead"] = "done"
    error: str | None = None


@dataclass(frozen=True)
class Timer:
    """A timer that has yet to fire, or that is a dead letter.

    method lacks the kind, as in ctx.set_timer. due is on the clock of Harness.now; compare it with
    unittest.mock.ANY to ignore it. error is that of the latest attempt.
    """

    name: str
    method: str
    due: datetime
    error: str | None = None
    dead: bool = False


@dataclass(frozen=True)
class Event:
    """An event with its audience, as in ctx.publish. An emitted one is transient."""

    data: Any
    transient: bool = False
    to_user: str | None = None
    to_connection: str | None = None
    except_user: str | None = None
    except_connection: str | None = None


def time_of(unix_milliseconds: float) -> datetime:
    return _EPOCH + timedelta(milliseconds=unix_milliseconds)


def timer_of(timer: dict[str, Any]) -> Timer:
    due = time_of(timer["due"])
    return Timer(timer["name"], timer["method"], due, timer.get("error"), timer.get("dead", False))


def event_of(event: dict[str, Any]) -> Event:
    audience = {
        f"{side}_{name}": value
        for side in ("to", "except")
        for name, value in (event.get(side) or {}).items()
    }
    return Event(event.get("data"), event.get("transient", False), **audience)
