"""The fixture meshnode_client. pytest loads this module by itself if the package is installed."""

import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator

import pytest

from ._client.sync import Client


@pytest.fixture
def meshnode_client(request: pytest.FixtureRequest) -> Iterator[Client]:
    """A client of the test's own node, with an empty store and the app of the nearest meshnode.yaml
    above the test.
    """
    # The virtual environment may not be activated.
    path = os.pathsep.join([os.path.dirname(sys.executable), *os.get_exec_path()])
    program = shutil.which("meshnode", path=path)
    if not program:
        pytest.fail(
            "the meshnode command is not on the PATH; install the wheel for this platform",
            pytrace=False,
        )
    project = next(
        (folder for folder in request.path.parents if (folder / "meshnode.yaml").exists()), None
    )
    env = {**os.environ, "PATH": path}
    with tempfile.TemporaryFile("w+", encoding="utf-8", errors="replace") as log:
        # dev stops when its stdin closes, so it cannot outlive a killed test either.
        with subprocess.Popen(
            [program, "dev", "--test"],
            cwd=project,
            env=env,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=log,
        ) as dev:
            assert dev.stdout
            if url := dev.stdout.readline().decode().strip():
                with Client(url) as client:
                    yield client
                if os.name == "posix":
                    dev.terminate()  # a process that the test forked may hold the pipe open
        log.seek(0)
        if not url:
            pytest.fail(f"the node or its app did not start:\n{log.read()}", pytrace=False)
        sys.stderr.write(log.read())  # pytest shows it if the test has failed
