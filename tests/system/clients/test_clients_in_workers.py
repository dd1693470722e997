"""Clients that a server creates before its workers exist."""

import multiprocessing
import pickle
import shutil
import subprocess
import sys
from operator import attrgetter, methodcaller

import pytest
from counting import Add
from processes.replica import APPS, DEADLINE_S, replica

from leftfold import BlockingClient, Client
from leftfold.tools.cli import call

PRELOADED = """
import os, sys
from counting import Add
from leftfold import BlockingClient

os.chdir(sys.argv[2])
with BlockingClient.connect(sys.argv[1], authority="ca.pem") as client:
    if os.fork():
        sys.exit(os.wait()[1] != 0)
    os.chdir("/")
    from gevent import monkey
    monkey.patch_all()
    client.ask("a", Add(1))
"""


@pytest.mark.parametrize("kind", [Client, BlockingClient])
def test_a_pickled_client_has_the_same_options_and_another_session(kind):
    client = kind.connect("a:1,b:2", cluster=b"c" * 16, token="t", caller="ann", deadline_s=3)
    copy = pickle.loads(pickle.dumps(client))
    options = attrgetter("host", "port", "others", "cluster_id", "token", "caller", "deadline_s")
    assert type(copy) is kind and options(copy) == options(client)
    assert copy.session_id != client.session_id


@pytest.mark.long
def test_the_tasks_of_a_pools_worker_share_one_session_until_it_is_closed(tmp_path):
    with (
        replica(tmp_path / "data") as running,
        BlockingClient(port=running.port) as client,
        multiprocessing.get_context("spawn").Pool(1) as pool,
    ):
        for _ in range(2):
            pool.map(methodcaller("ask", "a", Add(1)), [client] * 5, chunksize=1)
            assert pool.apply(attrgetter("last_request"), [client]) == 5
            pool.apply(methodcaller("close"), [client])


@pytest.mark.long
@pytest.mark.skipif(not shutil.which("openssl"), reason="it needs openssl")
def test_tls_survives_a_worker_that_gevent_patches_after_the_fork(tmp_path):
    pytest.importorskip("gevent", reason="it needs `pip install --group frameworks`")
    tls = tmp_path / "tls"
    assert call(["certificates", str(tls), "--name", "127.0.0.1"]) == 0
    files = {"certificate": "127.0.0.1.pem", "key": "127.0.0.1.key", "authority": "ca.pem"}
    options = {f"tls_{name}": str(tls / file) for name, file in files.items()}
    with replica(tmp_path / "data", **options) as running:
        command = [sys.executable, "-c", PRELOADED, f"127.0.0.1:{running.port}", tls]
        subprocess.run(command, cwd=APPS, check=True, timeout=DEADLINE_S)
