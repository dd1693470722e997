"""A server's metrics file has one writer, survives its process, and never keeps it from serving."""

import errno
import os
import time
from pathlib import Path

import pytest

from leftfold.runtime.metrics.server_metrics import (
    ROLE,
    ServerMetrics,
    forget_ended_servers,
    read_servers,
)
from leftfold.runtime.replica.identity import IDENTITY_NAME
from leftfold.shm import Counters, Schema


@pytest.fixture
def directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The protection from a full disk would last as long as this process, and has few places."""
    attach = Counters.attach
    monkeypatch.setattr(Counters, "attach", lambda path, role, **_: attach(path, role))
    (tmp_path / IDENTITY_NAME).touch()
    return tmp_path


def serve_one(directory: Path, name: str = "web-1") -> ServerMetrics:
    metrics = ServerMetrics.reporting_to(directory, name)
    metrics.listening()
    metrics.answered("ok", time.monotonic_ns())
    return metrics


def end(directory: Path, name: str = "web-1") -> None:
    """As if its process had exited, and this one had got the same id."""
    Counters.attach(directory / f"{name}.counters", ROLE).counters["started_ticks"].add(-1)


def counts(directory: Path) -> tuple[int, int]:
    counters = read_servers(directory)["web-1"].snapshot.counters
    return counters["ok"], counters["restarts"]


def test_a_replacement_continues_the_counts(directory):
    serve_one(directory)
    end(directory)
    assert not read_servers(directory)["web-1"].is_running

    serve_one(directory)

    assert read_servers(directory)["web-1"].is_running
    assert counts(directory) == (2, 1)


def test_a_server_never_shares_the_file_of_one_that_still_runs(directory):
    first = serve_one(directory)
    serve_one(directory)
    first.answered("ok", time.monotonic_ns())

    assert counts(directory) == (1, 0)


def test_only_the_files_of_ended_servers_are_forgotten(directory):
    for name in ("web-10", "web-2", "web-1", "fix"):
        serve_one(directory, name)
    end(directory, "web-1")

    forget_ended_servers(directory)

    assert [*read_servers(directory)] == ["fix", "web-2", "web-10"]


@pytest.mark.parametrize("damage", ["empty", "cut off", "of another release"])
def test_an_unusable_file_is_replaced(directory, damage):
    serve_one(directory)
    path = directory / "web-1.counters"
    if damage == "of another release":
        Counters.create(path, {ROLE: Schema(counters=("pid", "started_ticks"))})
    else:
        os.truncate(path, 0 if damage == "empty" else 5_000)

    serve_one(directory)

    assert counts(directory) == (1, 0)


def test_a_server_serves_on_a_full_disk(directory, monkeypatch):
    def no_space(*_):
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(os, "posix_fallocate", no_space)
    serve_one(directory)

    assert read_servers(directory) == {}


def test_a_directory_that_was_emptied_stays_empty(tmp_path):
    serve_one(tmp_path)

    assert [*tmp_path.iterdir()] == []
