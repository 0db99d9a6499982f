"""The app of entity/tests/runs/check_test.go, which describes its arguments."""

import os
import sys

from meshnode import serve, workflow

name, *steps = sys.argv[1:]
is_check = os.environ["MESHNODE_NAME"] == "workflow-check"


@workflow(name)
async def signup(run):
    for step in steps:
        if step == "crash":
            os._exit(3)
        plain = step.lstrip("+-")
        if plain == step or run.patched("change") == step.startswith("+"):
            await run.step(plain, lambda: os._exit(4) if is_check else 1)
    await run.sleep("trial", 24 * 3600)


serve(signup)
