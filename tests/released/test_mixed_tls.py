"""A rolling upgrade of a cluster with TLS fails no request, of an old client or of a new one."""

import json
import subprocess
import sys
from contextlib import ExitStack, suppress

import pytest
from processes.replica import DEADLINE_S, wait_until
from processes.turns import CLUSTER_TURNS
from stored_cases import LATEST
from stores import unpack_code
from test_mixed import environment

from leftfold.tools.benchmarks.measure.local_deployment import (
    CLIENT_PORT,
    LEFTFOLD,
    LocalDeployment,
)

APP = """
from leftfold import Actor, App, command

class Counter(Actor[str], allow="anyone"):
    count: int = 0

    @command
    def add(self) -> int:
        self.count += 1
        return self.count

app = App(actors=[Counter])
"""
CLIENTS = """
import asyncio, itertools, json, sys
from counter import Counter
from leftfold import BlockingClient, Client

async def main(name, addresses, options):
    with BlockingClient.connect(addresses, **options) as blocking:
        async with Client.connect(addresses, **options) as client:
            for count in itertools.count(1):
                replies = await asyncio.gather(
                    client.ask(name, Counter.add()),
                    asyncio.to_thread(blocking.ask, f"{name}, blocking", Counter.add()),
                )
                assert replies == [count, count], replies
                print(count, flush=True)
                await asyncio.sleep(0.002)  # Leave the cores to the replicas that start.

asyncio.run(main(*json.loads(sys.argv[1])))
"""


def start_clients(stack, deployment, release):
    """Returns a function that waits until they have had more replies."""
    name, secrets = "old" if release else "new", deployment.certificates
    addresses = [f"{host}:{deployment.ports[CLIENT_PORT]}" for host in deployment.hosts]
    options = {
        "authority": str(secrets / "ca.pem"),
        "token": (secrets / "gateway.token").read_text().strip(),
        "connect_s": DEADLINE_S,
    }
    log = deployment.project / f"{name}-clients.log"
    command = [sys.executable, "-c", CLIENTS, json.dumps([name, addresses, options])]
    with log.open("wb") as output:
        streams = {"stdout": output, "stderr": output}
        process = subprocess.Popen(
            command, cwd=deployment.project, env=environment(release), **streams
        )
    stack.enter_context(process)
    stack.callback(process.kill)

    def replies():
        assert process.poll() is None, log.read_text()[-2000:]
        return log.read_text().count("\n")

    def wait_for_more():
        wanted = replies() + 50
        wait_until(lambda: replies() >= wanted, f"replies to the {name} clients")

    return wait_for_more


def leads(deployment, host):
    with suppress(OSError):
        deployment.probe(host, "/leader")
        return True
    return False


@pytest.mark.long
def test_a_rolling_upgrade_with_tls_fails_no_request(tmp_path):
    CLUSTER_TURNS.wait()
    old = unpack_code(LATEST, tmp_path / "release")
    (tmp_path / "counter.py").write_text(APP)
    deployment = LocalDeployment.write(tmp_path, "counter:app", 3, "--backup=beside-data")
    with ExitStack() as stack:
        started = deployment.start_replicas(stack, ["/usr/bin/env", f"PYTHONPATH={old}", *LEFTFOLD])
        replicas = dict(zip(deployment.hosts, started, strict=True))
        clients = [start_clients(stack, deployment, release) for release in (old, None)]
        for wait_for_more in clients:
            wait_for_more()

        while replicas:
            # A follower first and then the leader, so that each release leads the other.
            wants_leader = len(replicas) == 2
            host = min(replicas, key=lambda host: leads(deployment, host) != wants_leader)
            stopping = replicas.pop(host).process
            stopping.terminate()
            assert stopping.wait(DEADLINE_S) == 0
            deployment.wait_until_ready(deployment.start_replica(stack, host, LEFTFOLD), host)
            for wait_for_more in clients:
                wait_for_more()
