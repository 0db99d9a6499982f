"""Handlers and steps beside FastAPI, Django's ORM and OpenTelemetry. See apps_test.go."""

import asyncio
import os
import time
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from urllib.parse import urlparse

import django
import uvicorn
from django.conf import settings
from django.db import models, transaction
from fastapi import FastAPI
from fastapi.responses import PlainTextResponse
from meshnode import AsyncClient, CallError, Entity, EntityError, serving, workflow
from opentelemetry import propagate, trace
from opentelemetry.sdk.trace import TracerProvider

url = urlparse(os.environ["DATABASE_URL"])
database = {"NAME": url.path[1:], "USER": url.username, "HOST": url.hostname, "PORT": url.port}
settings.configure(DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", **database}})
django.setup()
trace.set_tracer_provider(TracerProvider())
tracer = trace.get_tracer("shop")
tenant = ContextVar("tenant", default=None)


class Note(models.Model):
    id = models.TextField(primary_key=True)
    tenant = models.TextField()
    trace = models.TextField()

    class Meta:
        app_label = "shop"
        db_table = "note"


def trace_id():
    return f"{trace.get_current_span().get_span_context().trace_id:032x}"


def note(id):
    return Note(id=id, tenant=tenant.get(), trace=trace_id())


order = Entity("order", state={})


@order.method("Place")
async def place(ctx):
    await note(f"{ctx.key}/handler").asave()
    await asyncio.to_thread(Note.objects.exists)


@order.method("Decline", concurrency=20)
def decline(ctx):
    with transaction.atomic():
        note(f"{ctx.key}/declined").save()
        raise EntityError(402, "declined")


@order.method("Ping")
async def ping(_):
    pass


order.method("Wait")(lambda _: time.sleep(0.001))


@workflow("ship", concurrency=20)
async def ship(run):
    await run.step("save", lambda: note(f"{run.id}/step").save(), attempts=1)


async def keep_busy(slices):
    for _ in range(slices):
        end = time.monotonic() + 0.02
        while time.monotonic() < end:
            pass
        await asyncio.sleep(0)


@workflow("compute")
async def compute(run):
    await run.step("compute", lambda: keep_busy(10_000))


def traced(info):
    return tracer.start_as_current_span(info.method, propagate.extract(info.metadata))


@contextmanager
def with_tenant(info):
    tenant.set(tenant.get() or info.key)  # A tenant that leaks from another call would win.
    yield


app = FastAPI(
    lifespan=lambda _: serving(order, ship, compute, interceptors=[traced, with_tenant]),
    default_response_class=PlainTextResponse,
)
client = AsyncClient()


@app.post("/ping")
async def web_ping():
    return "1"


@app.post("/login")
async def login():
    await keep_busy(20)


@app.post("/order/{key}")
async def web_order(key: str):
    tenant.set("web")
    with tracer.start_as_current_span("web"):
        await asyncio.gather(client.call("order.Place", key), client.workflow(ship, key).run())
        with suppress(CallError):
            await client.call("order.Decline", key)
        return trace_id()


uvicorn.run(app, port=int(os.environ["WEB_PORT"]), log_level="critical")
