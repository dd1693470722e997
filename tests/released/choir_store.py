"""Stores the choir's data: one log in which a release has accepted and refused builds.

The archive has no snapshot, so whoever opens it judges each build again. A roll call follows each
verdict, and the log has the digest of its reply.
"""

import sys
import tarfile
import tempfile
from contextlib import contextmanager
from importlib.util import module_from_spec, spec_from_file_location
from pathlib import Path

from choir_builds import BUILDS
from processes.replica import read_metric, replica, wait_until

from leftfold import BlockingClient

SINGERS = 3


@contextmanager
def imported(number, folder):
    """The module of a build."""
    name = f"choir_{number}"
    path = folder / f"{name}.py"
    path.write_text(BUILDS[number].source)
    spec = spec_from_file_location(name, path)
    module = sys.modules[name] = module_from_spec(spec)
    try:
        spec.loader.exec_module(module)
        yield module
    finally:
        del sys.modules[name]


@contextmanager
def serving(directory, number):
    """A replica that offers this build, and a client of it."""
    code = directory.with_name(f"build-{number}")
    code.mkdir()
    (code / "choir.py").write_text(BUILDS[number].source)
    manager = replica(directory, "choir:app", app_directory=str(code))
    with manager as running, BlockingClient("127.0.0.1", running.port) as client:
        yield client


def _deploy(directory, number, choir):
    """Returns the roll call after the verdict."""
    build = BUILDS[number]
    with serving(directory, number) as client:
        if number == 0:
            for key in range(SINGERS):
                client.at(choir.Singer, key).join()
        if build.is_accepted:
            wait_until(lambda: client.ask(choir.roll_call())[0] == number, build.name)
        else:
            wait_until(lambda: read_metric(directory, "logic", "build_refused"), build.name)
        return client.ask(choir.roll_call())


def store(release):
    """Write choir-killed.tar.xz. Returns the roll call after each build."""
    with tempfile.TemporaryDirectory() as scratch, imported(0, Path(scratch)) as choir:
        directory = Path(scratch) / "data"
        roll_calls = []
        for number in range(len(BUILDS)):
            roll_calls.append(_deploy(directory, number, choir))
            for snapshot in directory.glob("snapshots/*"):
                snapshot.unlink()
        with tarfile.open(release / "choir-killed.tar.xz", "w:xz") as tar:
            tar.add(directory, "data")
    return roll_calls
