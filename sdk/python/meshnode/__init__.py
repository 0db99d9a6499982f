"""Durable entities on meshnode: state, timers and subscriptions by key."""

from ._client import AsyncClient, AsyncStream, Notice
from ._collections import List, Map
from ._context import Caller, Context
from ._entity import Duration, Entity
from ._errors import CallError, CallOutcome, Canceled, EffectError, EntityError, JsonError
from ._handle import AsyncWorkflowHandle
from ._index import Match, Page
from ._outcome import Failure, Outcome
from ._participants import AsyncParticipant, Participant
from ._presence import PresenceEntry
from ._serve import serve, serving
from ._sync import Client, Stream, WorkflowHandle
from ._workflow import Attempt, Run, Workflow, workflow

__all__ = [
    "AsyncClient",
    "AsyncParticipant",
    "AsyncStream",
    "AsyncWorkflowHandle",
    "Attempt",
    "CallError",
    "CallOutcome",
    "Caller",
    "Canceled",
    "Client",
    "Context",
    "Duration",
    "EffectError",
    "Entity",
    "EntityError",
    "Failure",
    "JsonError",
    "List",
    "Map",
    "Match",
    "Notice",
    "Outcome",
    "Page",
    "Participant",
    "PresenceEntry",
    "Run",
    "Stream",
    "Workflow",
    "WorkflowHandle",
    "serve",
    "serving",
    "workflow",
]
