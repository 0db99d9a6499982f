"""Durable entities on meshnode: state, timers and subscriptions by key."""

from ._app.serve import serve, serving
from ._client.client import AsyncClient, AsyncStream
from ._client.handle import AsyncWorkflowHandle
from ._client.subscription import Notice
from ._client.sync import Client, Stream, Watch, WorkflowHandle
from ._client.watch import AsyncWatch, Update
from ._common.caller import Caller
from ._common.duration import Duration
from ._common.errors import CallError, CallOutcome, Canceled, EffectError, EntityError, JsonError
from ._common.interceptors import CallInfo, Interceptor
from ._common.outcome import Failure, Outcome
from ._entity.authorize import Access
from ._entity.collections import List, Map
from ._entity.context import Context
from ._entity.entity import Entity
from ._entity.index import Match, Page
from ._entity.participants import AsyncParticipant, Participant
from ._entity.presence import PresenceEntry
from ._workflow.attempt import Attempt
from ._workflow.branch import BranchOutcome
from ._workflow.concurrency import BranchHandle, Winner
from ._workflow.operation import SignalWithCaller, TakenSignal
from ._workflow.run import Run
from ._workflow.workflow import Limit, Workflow, workflow

__all__ = [
    "Access",
    "AsyncClient",
    "AsyncParticipant",
    "AsyncStream",
    "AsyncWatch",
    "AsyncWorkflowHandle",
    "Attempt",
    "BranchHandle",
    "BranchOutcome",
    "CallError",
    "CallInfo",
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
    "Interceptor",
    "JsonError",
    "Limit",
    "List",
    "Map",
    "Match",
    "Notice",
    "Outcome",
    "Page",
    "Participant",
    "PresenceEntry",
    "Run",
    "SignalWithCaller",
    "Stream",
    "TakenSignal",
    "Update",
    "Watch",
    "Winner",
    "Workflow",
    "WorkflowHandle",
    "serve",
    "serving",
    "workflow",
]
