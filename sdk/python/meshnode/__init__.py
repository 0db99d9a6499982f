"""Durable entities on meshnode: state, timers and subscriptions by key."""

from ._client import AsyncClient, AsyncStream, Notice
from ._collections import List, Map
from ._context import Caller, Context
from ._entity import Duration, Entity
from ._errors import CallError, EffectError, EntityError, JsonError, Outcome
from ._index import Match, Page
from ._serve import serve, serving
from ._sync import Client, Stream

__all__ = [
    "AsyncClient", "AsyncStream", "CallError", "Caller", "Client", "Context", "Duration", "EffectError", "Entity",
    "EntityError", "JsonError", "List", "Map", "Match", "Notice", "Outcome", "Page", "Stream", "serve", "serving",
]
