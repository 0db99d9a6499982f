"""Converts between the values and errors of a function or a step, and the node's JSON."""

import asyncio
import base64
import errno
import traceback
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, cast

from .._common.errors import CallError, Canceled, EntityError
from .._common.hints import export
from .._common.json import loads

Json = dict[str, Any]

_MAX_STACK = 4096  # bytes
_MAX_CAUSES = 5


class Dropped(BaseException):
    """Unwinds the coroutines of a dropped instance.

    Python cannot free them without running their finally blocks.
    """


class BranchCanceled(Canceled, asyncio.CancelledError):
    """The function has canceled the branch, which is also a task, so both handlers apply."""


@dataclass(frozen=True)
class Continuation:
    """The result of run.continue_as_new."""

    input: Any
    pause: Callable[[str], Any]

    def __await__(self) -> Any:
        return self.pause("the function awaits run.continue_as_new; return it instead").__await__()


def without_bytes(hint: Any) -> Any:
    """Return the hint for a result's codec. Bytes need none."""
    return Any if hint in (bytes, bytes | None) else hint


def error_of(op: str, failure: Json, canceled: type[Canceled]) -> Exception:
    error: Canceled | EntityError
    if failure.get("canceled"):
        error = canceled(failure["detail"])
    else:
        error = EntityError(failure["status"], failure["detail"], failure.get("data"))
        vars(error)["_op"] = op
    error.step_id = failure.get("step_id")
    error.outcome = "unknown" if failure.get("unknown") else None
    return error


def cause_of(error: BaseException) -> BaseException:
    """Return the error, or for a TaskGroup's, its first real failure if it has one."""
    if not type(error).__name__.endswith("ExceptionGroup"):
        return error
    return min(map(cause_of, cast(Any, error).exceptions), key=is_cancellation)


def is_cancellation(error: BaseException) -> bool:
    return isinstance(cause_of(error), (Canceled, asyncio.CancelledError))


def success(value: Any, encode: Callable[[Any], bytes | None]) -> Json:
    """Return the outcome of a function that has returned."""
    if isinstance(value, bytes):
        return {"value": base64.b64encode(value).decode(), "bytes": True}
    try:
        return {"value": loads(text)} if (text := encode(value)) else {}
    except Exception as error:
        return {"invalid": f"the result cannot be encoded: {error}"}


def failure(error: BaseException) -> Json:
    """Return the outcome of a function that has raised."""
    error = cause_of(error)
    detail = str(error).encode(errors="replace").decode()
    if isinstance(error, Canceled):
        return {"error": {"status": 499, "detail": detail, "canceled": True}}
    # A traceback ends with the frame that has raised.
    trace = "".join(traceback.format_exception(error)).encode(errors="replace")
    stack = trace[-_MAX_STACK:].decode(errors="ignore")
    chain = _chain_of(error)
    members: Json = {"status": 500, "detail": detail, "stack": stack}
    if ops := [vars(link)["_op"] for link in chain if "_op" in vars(link)]:
        members["cause"] = ops[0]
    if not isinstance(error, EntityError):
        members["detail"] = f"{type(error).__name__}: {detail}"
        if not ops and not isinstance(error, CallError) and (facts := _facts_of(chain)):
            members["detail"] += f" ({', '.join(f'{k} {v}' for k, v in facts.items())})"
            members["data"] = facts
        return {"error": members}
    members["status"] = error.status
    try:
        if error.data is not None:
            members["data"] = loads(export(error.data, "data"))
        return {"error": members}
    except Exception as invalid:
        return {"invalid": f"the error cannot be encoded: {invalid}"}


def _chain_of(error: BaseException) -> list[BaseException]:
    """Return an error, and its first few causes."""
    chain = [error]
    while len(chain) < _MAX_CAUSES and (link := chain[-1].__cause__ or chain[-1].__context__):
        chain.append(cause_of(link))
    return chain


def _facts_of(chain: list[BaseException]) -> Json:
    """Return the outermost status and code of a library's error."""
    facts: Json = {}
    for link in chain:
        with suppress(Exception):  # A property may raise.
            for holder in (link, getattr(link, "response", None)):
                for name in ("status_code", "status", "http_status"):
                    if isinstance(status := getattr(holder, name, None), int):
                        facts.setdefault("status", int(status))
            code = vars(link).get("code") or errno.errorcode.get(getattr(link, "errno", 0))
            if isinstance(code, str):
                facts.setdefault("code", code[:256].encode(errors="replace").decode())
            elif isinstance(code, int):
                facts.setdefault("code", int(code))
    return facts


def requested_delay(error: BaseException) -> Json:
    """Return the member of a step's outcome for the delay that its error asks for, if any."""
    error = cause_of(error)
    if not isinstance(error, (EntityError, CallError)) or error.outcome == "unknown":
        return {}
    if error.retry_after is None:
        return {}
    return {"retry_after_ms": round(min(max(1000 * error.retry_after, 1), 2**53 - 1))}
