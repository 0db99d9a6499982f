"""Durable entities on meshnode: state, timers and subscriptions by key."""

from ._client import AsyncClient, AsyncStream, Notice
from ._collections import List, Map
from ._context import Caller, Context
from ._entity import Duration, Entity
from ._errors import CallError, CallOutcome, EffectError, EntityError, JsonError
from ._index import Match, Page
from ._outcome import Failure, Outcome
from ._participants import AsyncParticipant, Participant
from ._serve import serve, serving
from ._sync import Client, Stream

__all__ = [
    "AsyncClient", "AsyncParticipant", "AsyncStream", "CallError", "CallOutcome", "Caller", "Client", "Context", "Duration", "EffectError", "Entity",
    "EntityError", "Failure", "JsonError", "List", "Map", "Match", "Notice", "Outcome", "Page", "Participant", "Stream", "serve", "serving",
]
