import re
from datetime import datetime, timedelta, timezone
from email.utils import parsedate_to_datetime

_MILLISECONDS = {
    "ns": 1e-6,
    "us": 1e-3,
    "µs": 1e-3,
    "ms": 1,
    "s": 1000,
    "m": 60_000,
    "h": 3_600_000,
    "d": 86_400_000,
}

Duration = float | timedelta | str
"""Seconds, a timedelta, or a string such as "90s", "1h30m" or "7d"."""


def duration(value: Duration | None) -> str | None:
    """Return a duration in the node's format. Raise ValueError if a node would reject it."""
    if value is None:
        return None
    seconds = value.total_seconds() if isinstance(value, timedelta) else value
    if isinstance(seconds, str):
        text = seconds
    else:
        text = f"{seconds * 1000:.3f}".rstrip("0").rstrip(".") + "ms"
    if not re.fullmatch(r"0|((\d+(\.\d*)?|\.\d+)([nuµm]?s|m|h|d))+", text, re.ASCII):
        raise ValueError(
            f'duration {value}: want seconds, a timedelta, or a string such as "90s", '
            '"1h30m" or "7d"'
        )
    return text


def milliseconds(value: Duration | None) -> int | None:
    """Convert a duration. A negative one, such as the time until a past deadline, is 0."""
    if value is None:
        return None
    if isinstance(value, str):
        parts = re.findall(r"([\d.]+)([^\d.]+)", duration(value) or "")
        return round(sum(float(number) * _MILLISECONDS[unit] for number, unit in parts))
    seconds = value.total_seconds() if isinstance(value, timedelta) else value
    return max(round(1000 * seconds), 0)


def requested_seconds(value: Duration | None) -> float | None:
    """Convert a duration or a header Retry-After (RFC 9110). Return None if it is invalid."""
    try:
        if isinstance(value, str) and re.fullmatch(r"\s*[\d.]+\s*", value):
            value = float(value)
        elif isinstance(value, str) and ":" in value:
            date = parsedate_to_datetime(value)
            value = date.replace(tzinfo=date.tzinfo or timezone.utc) - datetime.now(timezone.utc)
        delay = milliseconds(value)
    except (ValueError, TypeError, OverflowError):
        return None
    return None if delay is None else delay / 1000
