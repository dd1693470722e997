"""A year in the life of three real replicas with TLS. It covers what test_simulated_year.py cannot
simulate in memory: certificates, file systems and Python releases.

An idle month is simulated by a restart with later clocks, one of them wrong. Then the certificates
are renewed, the leader's disk is filled and freed, and the oldest member is replaced.
LEFTFOLD_TEST_PYTHONS lists more interpreters that have this leftfold installed, separated by
colons. Each start uses the next one.
"""

import contextlib
import itertools
import os
import ssl
import sys
from pathlib import Path
from typing import Any

import attrs
import pytest
from apps.counting import Add, Read, Total
from faults.disks import mounted
from processes.cluster import Cluster
from processes.replica import DEADLINE_S, RunningReplica, wait_until
from services.certificates import Authority
from test_credentials import options

from leftfold import BlockingClient
from leftfold.runtime.gateway.tls import TlsFiles
from leftfold.runtime.replica.config import MIB, TransportLimits

MONTH_S = 31 * 86_400
SKEW_S = 8 * 3_600
LIMITS = attrs.evolve(TransportLimits.smallest(), segment_bytes=2 * MIB, read_bytes=MIB)
"""Small segments for a small disk. A start reads the whole year's membership changes in one
slot."""
PYTHONS = [sys.executable, *filter(None, os.environ.get("LEFTFOLD_TEST_PYTHONS", "").split(":"))]


class Year(Cluster):
    """Each member has a disk and a certificate of its own."""

    def __init__(self, directory: Path, disks: contextlib.ExitStack) -> None:
        self.disks = disks
        self.authority = Authority(directory, "authority")
        self.files: dict[int, TlsFiles] = {}
        self.pythons = itertools.cycle(PYTHONS)
        self.answered = 0
        super().__init__(directory, limits=LIMITS, election_ms=1000)

    def assign_ports(self, id: int) -> None:
        super().assign_ports(id)
        self.disks.enter_context(mounted(self.path(id), "-t", "tmpfs", "-o", "size=128m", "tmpfs"))
        self.issue(id)

    def issue(self, id: int) -> str:
        self.files[id] = self.authority.issue(f"replica-{id}", self.serves[id][0])
        return self.files[id].certificate.read_text()

    def start(self, id: int, **changed: Any) -> RunningReplica:
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(sys, "executable", next(self.pythons))
            return super().start(id, **options(self.files[id]), **changed)

    def work(self) -> None:
        """Check that new commands are answered, and that every acknowledged one was applied
        once."""
        with BlockingClient.connect(
            self.addresses,
            authority=self.authority.certificate,
            connect_s=DEADLINE_S,
            deadline_s=DEADLINE_S,
        ) as client:
            for _ in range(10):
                client.ask("year", Add(1))
                self.answered += 1
            assert client.query("year", Read()) == Total(self.answered, self.answered)

    def begin_month(self, month: int) -> None:
        for id in self.replicas:
            (self.kill if month % 2 else self.stop)(id)
        self.options["wall_offset_s"] = month * MONTH_S
        wrong, *right = self.serves
        self.start(wrong, wall_offset_s=month * MONTH_S + (-1) ** month * SKEW_S)
        for id in right:
            self.start(id)
        self.wait_ready()

    def renew_certificates(self) -> None:
        new = {self.serves[id]: self.issue(id) for id in self.replicas}
        wait_until(
            lambda: all(ssl.get_server_certificate(address) == new[address] for address in new),
            "the new certificates",
        )

    def fill_the_leaders_disk(self) -> None:
        full = self.leader()
        ballast, usage = self.path(full) / "ballast", os.statvfs(self.path(full))
        with ballast.open("wb") as file:
            os.posix_fallocate(file.fileno(), 0, (usage.f_bavail - 64) * usage.f_frsize)
        wait_until(lambda: self.leader() != full, "a new leader")
        self.work()
        ballast.unlink()
        self.agree()

    def replace_the_oldest(self) -> None:
        oldest = min(self.replicas)
        self.replicas.pop(oldest).end()
        del self.serves[oldest]
        self.work()
        self.members(self.leader(), operation="remove", id=oldest)
        self.wait_for_voters(2)
        self.wait_ready(self.join(self.leader()))
        self.wait_for_voters(3)

    def wait_for_voters(self, count: int) -> None:
        def is_settled() -> bool:
            membership = self.members(self.leader())
            return (
                membership["settled"]
                and [member["kind"] for member in membership["members"]] == ["voter"] * count
            )

        wait_until(is_settled, f"{count} voters", self.output)


@pytest.mark.long
@pytest.mark.timeout(1800)
def test_a_year_of_real_replicas_loses_no_command(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with contextlib.ExitStack() as stack:
        year = Year(tmp_path, stack.enter_context(contextlib.ExitStack()))
        stack.callback(year.end)
        monkeypatch.setenv("LEFTFOLD_TLS_AUTHORITY", str(year.authority.certificate))
        for month in range(1, 13):
            year.begin_month(month)
            year.work()
            year.renew_certificates()
            year.fill_the_leaders_disk()
            year.replace_the_oldest()
        year.work()
        year.agree()

        assert sorted(year.replicas) == [13, 14, 15]
