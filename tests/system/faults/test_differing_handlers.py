"""A handler whose results differ between replicas gets its actor quarantined, and harms nothing
else."""

import re
from pathlib import Path

import pytest
from apps.nondeterministic import Keep, Seen, Show, Sort, Step, Tell
from processes.cluster import Cluster, cluster
from processes.replica import wait_until
from test_cluster import ask

from leftfold.runtime.client import Client, Quarantined
from leftfold.runtime.protocol.slots import CONTROL_SNAPSHOT


def quarantine_reason(running: Cluster, key: str) -> str:
    """The reason that this actor is quarantined, or an empty string if it is not."""

    async def step(client: Client) -> str:
        try:
            await client.ask(key, Step())
        except Quarantined as error:
            return str(error)
        return ""

    return ask(running, step)


@pytest.mark.campaign
def test_the_cluster_keeps_serving_all_other_actors(tmp_path: Path) -> None:
    """The causes are a global that differs, the order of a set, an address, and state that no reply
    reveals. All replicas keep running with the same state, even after a
    restart."""
    with cluster(tmp_path, "nondeterministic:app") as running:
        commands = {"tells": Tell(), "sorts": Sort(), "shows": Show(), "keeps": Keep()}
        for key, command in commands.items():

            async def send(client: Client, key: str = key, command: object = command) -> None:
                await client.ask(key, command)  # type: ignore[arg-type]

            ask(running, send)
            if key == "keeps":
                running.control(running.leader(), CONTROL_SNAPSHOT)
            wait_until(
                lambda key=key: quarantine_reason(running, key),
                f"{key} is quarantined",
                running.output,
            )

        assert re.search(
            r"Walker\.tell at index .* nondeterministic\.py:\d+ reads the global PROCESS",
            quarantine_reason(running, "tells"),
        )
        assert re.search(
            r"Walker\.sort at index .* nondeterministic\.py:\d+ .* set",
            quarantine_reason(running, "sorts"),
        )
        assert "Walker.show at index" in quarantine_reason(running, "shows")
        assert "state differed" in quarantine_reason(running, "keeps")
        assert all(running.alive(id) for id in running.replicas)
        assert running.output().count("Tell had different results on the replicas") >= 3

        async def step(client: Client) -> Seen:
            return await client.ask("walks", Step())

        assert ask(running, step) == Seen(1)
        running.agree()
        for id in running.replicas:
            running.kill(id)
            running.start(id)
            running.wait_ready(id)
        assert ask(running, step) == Seen(2)
        assert quarantine_reason(running, "tells")
        running.agree()
