from dataclasses import dataclass, field
from typing import Any, Generic, TypeVar

Req = TypeVar("Req")
Reply = TypeVar("Reply")


_NO_REQUEST: Any = None


@dataclass(frozen=True)
class Failure:
    """The final failure of a message.

    status is the HTTP status, and code the mesh's error code, such as "NotFound".
    """

    status: int
    code: str
    detail: str = ""
    data: Any = None


@dataclass(frozen=True)
class Outcome(Generic[Req, Reply]):
    """The request of a reply_to method: a message, and its reply or else its error.

    An absent request or reply is None.

    truncated means that it was too large, and so lacks the reply, or the error's data and the end
    of its detail.
    """

    method: str
    key: str
    request: Req = _NO_REQUEST
    reply: Reply | None = None
    error: Failure | None = None
    truncated: bool = False
    id: str = field(default="", compare=False)
