"""Effects, retention holds, Tables and builds that a release stored still work in this one."""

import json
import subprocess
from pathlib import Path

import depot
import pytest
from depot_store import ORDER, PARCELS, command, import_and_export, serving, stock
from processes.replica import DEADLINE_S, wait_until
from stored_cases import LATEST, releases_and_ends
from stores import HERE, expected_answers, unpack

from leftfold import BlockingClient, NoSuchActor, Quarantined
from leftfold.tools.cli import call


@pytest.mark.campaign
@releases_and_ends("depot")
def test_a_stored_depot_keeps_working(release: str, end: str, tmp_path: Path, capsys) -> None:
    expected = expected_answers(release, "depot", end)
    assert expected["parcels"] == PARCELS and expected["senders"] == ["ann", "bob"]
    directory = tmp_path / "replica"
    unpack(HERE / release, "depot", end, directory)

    with serving(directory, 2) as running, BlockingClient("127.0.0.1", running.port) as client:
        assert stock(client) == expected
        if release == "1acb925":  # Later releases roll a failed command back.
            with pytest.raises(Quarantined, match="the conveyor is jammed"):
                client.ask("south", depot.Receive(1))
        else:
            with pytest.raises(NoSuchActor):
                client.query("south", depot.Count())

        assert call(["streams", f"--connect=127.0.0.1:{running.port}", "--json"]) == 0
        assert "shipped.jsonl" in capsys.readouterr().out, "the exporter's hold"
        import_and_export(directory, running.port, resume=release in ("b93aa00", "3bea096"))
        assert stock(client) == expected, "the order is not imported again"
        events = (directory / "shipped.jsonl").read_text().splitlines()
        cents = [json.loads(event)["fields"]["cents"] for event in events]
        assert (len(cents), sum(cents)) == (len(expected["unlabeled"]), expected["cents"])

        with subprocess.Popen(command("work", running.port), cwd=HERE) as worker:
            try:
                wait_until(lambda: not stock(client)["unlabeled"], "effects run with their keys")
            finally:
                worker.terminate()
                worker.wait(DEADLINE_S)


@pytest.mark.campaign
def test_an_import_that_the_latest_release_left_halfway_goes_on(tmp_path: Path) -> None:
    shipped = len(expected_answers(LATEST, "depot", "killed")["unlabeled"])
    directory = tmp_path / "replica"
    unpack(HERE / LATEST, "depot", "killed", directory)
    (directory / "orders.jsonl").write_text(ORDER + ORDER.replace("1", "2"))

    with serving(directory, 2) as running, BlockingClient("127.0.0.1", running.port) as client:
        import_and_export(directory, running.port, resume=True)
        assert len(stock(client)["unlabeled"]) == shipped + 1
