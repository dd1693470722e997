"""A learner at another site takes over, by the steps in docs/operations/membership.md."""

from pathlib import Path

import pytest
from counting import Add, Read
from processes.cluster import STEADY, cluster
from processes.command import leftfold
from processes.replica import DEADLINE_S, replica

from leftfold import BlockingClient
from leftfold.runtime.client.errors import ClientError


@pytest.mark.long
def test_a_learner_takes_over_and_the_old_site_must_be_fenced(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    def add(addresses: list[tuple[str, int]], token: str, amount: int) -> int:
        with BlockingClient.connect(addresses, token=token, deadline_s=DEADLINE_S) as client:
            client.ask("a", Add(amount))
            return client.query("a", Read()).value

    monkeypatch.setenv("LEFTFOLD_TOKEN", "old")
    with cluster(tmp_path, tokens=("old",), **STEADY) as sites:
        old_site = sites.addresses
        standby = sites.join(sites.leader(), promote=False)
        sites.wait_ready(standby)
        assert sites.members(sites.leader())["members"][-1]["kind"] == "learner"
        assert add(old_site, "old", 1) == 1
        sites.agree()
        assert sites.stop(standby) == 0
        assert add(old_site, "old", 10) == 11, "the learner never receives this one"
        for id in sites.initial_members:
            sites.kill(id)

        assert leftfold("backup", sites.path(standby), tmp_path / "last.tar").returncode == 0
        assert leftfold("restore", tmp_path / "last.tar", tmp_path / "restored").returncode == 0
        (host, port), peer = sites.serves[standby], sites.peers[standby]
        with replica(
            tmp_path / "restored", host=host, port=port, peer_address=peer, tokens=("new",)
        ):
            assert add([(host, port)], "new", 100) == 101

            # Unfenced, the old site carries on with a history of its own.
            for id in sites.initial_members:
                sites.start(id)
            sites.wait_ready(*sites.initial_members)
            assert add(old_site, "old", 1_000) == 1_011
            with pytest.raises(ClientError, match="token"):
                add(old_site, "new", 1)
            assert add([(host, port)], "new", 1) == 102
