"""A burst of Redis requests that is larger than a real replica's ring is answered in full."""

import os
import signal
from concurrent.futures import ThreadPoolExecutor

import pytest
from processes.replica import read_metric, replica, wait_until
from processes.resp_client import RespClient, encoded

CLIENTS, WRITES = 100, 6


@pytest.mark.campaign
def test_pipelines_that_fill_the_ring_are_answered(tmp_path):
    def load(number):
        value = bytes([number]) * (50_000 + 200 * number)
        write = encoded(b"SELECT", b"1") + encoded(b"SET", b"%d" % number, value)
        with RespClient(status["resp_port"]) as client:
            client.send(write * WRITES + encoded(b"GET", b"%d" % number))
            *confirmations, read = client.replies(2 * WRITES + 1)
        assert set(confirmations) == {b"+OK\r\n"}
        assert read == b"$%d\r\n%b\r\n" % (len(value), value)

    with (
        ThreadPoolExecutor(CLIENTS) as pool,
        replica(tmp_path / "data", "leftfold.actors.cache:app", resp_port=0) as running,
    ):
        status = running.status()
        os.kill(running.pid("consensus"), signal.SIGSTOP)
        loads = pool.map(load, range(CLIENTS))
        wait_until(lambda: read_metric(running.directory, "gateway", "pauses"), "the ring is full")
        os.kill(running.pid("consensus"), signal.SIGCONT)
        list(loads)

        assert running.status()["pids"] == status["pids"]
