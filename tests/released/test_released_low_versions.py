"""Data that 0.10.0 left under an old cluster version starts with no flag, and comes up by itself."""

import json

import app as pieces
import pytest
from low_version_stores import KEY, MOVES, write_other_code
from processes.replica import replica
from stores import HERE, expected_answers, read_pieces, unpack

from leftfold import BlockingClient
from leftfold.actors.protocol.rules import NEWEST, OLDEST_LIVE
from leftfold.runtime.protocol.slots import CONTROL_STATUS
from leftfold.tools.commands.backup import backup
from leftfold.tools.commands.restore import restore
from leftfold.tools.replicas.admin_client import AdminClient

RELEASE = HERE / "529cadd"


def write_upgraded_code(directory):
    """Write the app as it is after the changelog's step, and return its folder."""
    directory.mkdir()
    source = (HERE / "app.py").read_text()
    (directory / "app.py").write_text(source.replace("[Piece])", "[Piece], scratch=[])"))
    return str(directory)


def serve_one_move(running):
    """Returns the cluster version under which it was served."""
    with BlockingClient("127.0.0.1", running.port) as client:
        assert client.ask(KEY, pieces.Move(1, 2)).moves == MOVES + 1
    with AdminClient(("127.0.0.1", running.port)) as operator:
        return json.loads(operator.control(CONTROL_STATUS, b"{}").body)["rules"]


@pytest.mark.parametrize("offers_withdrawn_build", [False, True])
def test_a_directory_that_was_rolled_back_to_version_5(tmp_path, offers_withdrawn_build):
    unpack(RELEASE, "rolled_back", "killed", tmp_path / "replica")
    code = (write_other_code if offers_withdrawn_build else write_upgraded_code)(tmp_path / "code")

    with replica(tmp_path / "replica", "app:app", app_directory=code) as running:
        assert serve_one_move(running) == (OLDEST_LIVE if offers_withdrawn_build else NEWEST)
        with BlockingClient("127.0.0.1", running.port) as client:
            assert read_pieces(client) == expected_answers("1acb925", "piece", "stopped")


def test_a_member_whose_founders_had_different_code(tmp_path):
    unpack(RELEASE, "founders_differed", "killed", tmp_path / "member")
    backup(tmp_path / "member", str(tmp_path / "backup.tar"))
    restore(str(tmp_path / "backup.tar"), tmp_path / "replica")

    with replica(tmp_path / "replica", "app:app", app_directory=str(HERE)) as running:
        assert serve_one_move(running) == NEWEST
