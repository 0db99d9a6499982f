"""Follows an entity's events across reconnects."""

import asyncio
import itertools
import random
from collections.abc import AsyncGenerator, AsyncIterator, Sequence
from contextlib import aclosing
from dataclasses import dataclass
from typing import Any, Literal
from urllib.parse import quote

from .._common.errors import CallError
from .._common.hints import export
from .._common.json import ABSENT
from .._entity.presence import PresenceEntry, entries_of
from .nodes import Nodes
from .retry import backoff, is_transient
from .token import Caller
from .transport import parse_json, percent_encode, problem_error

_MAX_SILENCE = 45.0  # seconds; three of the node's heartbeats
_RECONNECT_SPREAD = 0.2  # seconds; a node's subscribers all lose it at once


@dataclass(frozen=True)
class Notice:
    """A message of a subscription. Read the state after "open" and after "gap".

    "open" starts each connection. An "event" has data. A "gap" has missed, if the number is known.
    transient marks the events of ctx.emit, and their gaps.

    "presence" has the whole current set in presence, its new or changed entries in set, and the
    connections that have gone in left.
    """

    type: Literal["open", "event", "gap", "presence"]
    id: str
    seq: int
    data: Any = None
    missed: int | None = None
    transient: bool = False
    presence: Sequence[PresenceEntry] = ()
    set: Sequence[PresenceEntry] = ()
    left: Sequence[str] = ()


async def follow(
    nodes: Nodes, caller: Caller, kind: str, key: str, after: str | None, presence: Any
) -> AsyncGenerator[Notice, None]:
    """Make the attempts of one subscription, and yield their notices."""
    if key in ("", ".", ".."):
        raise ValueError(f'cannot subscribe to the key "{key}": a URL path cannot hold it')
    path = f"/v1/entities/{percent_encode(kind, 'kind')}/{percent_encode(key, 'key')}/events"
    fixed = []
    if presence is not ABSENT:
        fixed.append("presence=" + quote(export(presence, "presence"), safe=""))
    entries: dict[str, PresenceEntry] = {}
    endpoints = nodes.endpoints  # it must not move on to the harness of a later test
    failures = 0  # since the last notice
    for attempt in itertools.count():
        parameters = [*fixed, f"after={percent_encode(after, 'after')}"] if after else fixed
        url = f"{path}?{'&'.join(parameters)}" if parameters else path
        index = nodes.current
        opened = False
        retry_after = None
        try:
            headers = {**(await caller.newest()).headers(), "accept": "text/event-stream"}
            lines = endpoints[index].request("GET", url, headers, b"", lambda: _MAX_SILENCE)
            async with aclosing(lines):
                async for notice in _notices(lines, entries):
                    after = notice.id or after
                    failures = 0
                    opened = True
                    yield notice
        except CallError as error:
            token_expired = error.status == 401 and opened and caller.renewable
            if not token_expired and not _is_resumable(error, attempt > 0):
                raise
            retry_after = error.retry_after
        nodes.move_on_from(index)
        await asyncio.sleep(backoff(failures, retry_after) + random.uniform(0, _RECONNECT_SPREAD))
        failures += 1


def _is_resumable(error: CallError, retrying: bool) -> bool:
    # A restarted cluster answers 404 until an app has announced the kind.
    restarting = retrying and error.status == 404
    return restarting or error.status == 504 or is_transient(error, retrying)


async def _notices(
    lines: AsyncIterator[bytes], entries: dict[str, PresenceEntry]
) -> AsyncIterator[Notice]:
    """Parse the server-sent events of a subscription, and keep its presence set in entries."""
    fields: dict[bytes, bytes] = {}
    last = Notice("open", "", 0)
    async for line in lines:
        if line:
            name, _, value = line.partition(b":")
            fields[name] = value.strip()
        elif b"data" in fields:
            event = fields.get(b"event")
            id = fields.get(b"id", b"").decode()
            data = parse_json(fields[b"data"])
            fields = {}
            if event == b"error":
                raise problem_error(data, "unknown")
            if event in (b"open", b"gap"):
                last = Notice(
                    "open" if event == b"open" else "gap",
                    id,
                    data["seq"],
                    missed=data.get("missed"),
                    transient=data.get("transient", False),
                )
                yield last
            elif event in (None, b"transient"):
                seq = int(id.rpartition("-")[2])
                last = Notice("event", id, seq, data, transient=event is not None)
                yield last
            elif event == b"presence":
                yield _presence_notice(data, entries, last)


def _presence_notice(
    data: dict[str, Any], entries: dict[str, PresenceEntry], last: Notice
) -> Notice:
    """Apply a change to entries.

    The notice keeps the position of the last one, so that you can resume after it.
    """
    changed = {entry.connection: entry for entry in entries_of(data.get("set"))}
    if data.get("reset"):
        left = [connection for connection in entries if connection not in changed]
    else:
        left = data.get("left", [])
    for connection in left:
        entries.pop(connection, None)
    entries.update(changed)
    return Notice(
        "presence",
        last.id,
        last.seq,
        presence=list(entries.values()),
        set=list(changed.values()),
        left=left,
    )
