"""Like load.mjs, for writes through Python's clients. SYSTEM is asyncio or threads."""

import asyncio
import json
import random
import statistics
import sys
import time
from concurrent.futures import ThreadPoolExecutor

from meshnode import AsyncClient, Client

system, _, callers, seconds, *urls = sys.argv[1:]


def keys(latencies, end):
    """Yield keys until the end, and record how long the caller takes for each."""
    while (began := time.monotonic()) < end:
        yield f"key-{random.randrange(1000)}"
        latencies.append(time.monotonic() - began)


async def with_asyncio(sources):
    async def caller(source):
        for key in source:
            await client.call("counter.Add", key, {"n": 1})

    async with AsyncClient(urls) as client:
        await asyncio.gather(*map(caller, sources))


def with_threads(sources):
    def caller(source):
        for key in source:
            client.call("counter.Add", key, {"n": 1})

    with Client(urls) as client, ThreadPoolExecutor(len(sources)) as threads:
        list(threads.map(caller, sources))


def measure(duration):
    latencies = []
    start = time.monotonic()
    before = time.process_time()
    sources = [keys(latencies, start + duration) for _ in range(int(callers))]
    if system == "asyncio":
        asyncio.run(with_asyncio(sources))
    else:
        with_threads(sources)
    calls = len(latencies)
    return {
        "calls": calls,
        "rate": calls / (time.monotonic() - start),
        "p50": statistics.median(latencies) * 1e3,
        "cpu": (time.process_time() - before) * 1e6 / calls,
    }


for share in (0.25, 1):
    print(json.dumps(measure(share * float(seconds))), flush=True)
