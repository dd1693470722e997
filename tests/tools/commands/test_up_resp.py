"""`leftfold up --resp`: each replica of the cluster has a port for Redis clients."""

import json
import subprocess
import sys
from pathlib import Path

import pytest
import redis


@pytest.mark.campaign
def test_replicas_of_a_local_cluster_serve_redis_clients(tmp_path: Path) -> None:
    command = [
        *(sys.executable, "-P", "-m", "leftfold.tools", "up", "leftfold.actors.cache:app"),
        *("--dir", str(tmp_path / "cluster"), "--replicas", "1", "--port", "0", "--resp", "0"),
        "--json",
    ]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert process.stdout is not None
            events = map(json.loads, process.stdout)
            message = next(
                event["text"]
                for event in events
                if event["event"] == "said" and "for Redis clients at" in event["text"]
            )
            port = int(message.rpartition(":")[2])
            client = redis.Redis(port=port)
            assert client.set("k", "v") and client.info("replication")["role"] == "master"
            client.close()
        finally:
            process.terminate()
            process.communicate()
