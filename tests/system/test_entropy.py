"""A real replica supplies entropy, keeps it across a restart, and never repeats a deal."""

import shutil
from pathlib import Path
from uuid import UUID

import pytest
from dealer import Deal
from invitations import Host
from processes.replica import replica

from leftfold import BlockingClient
from leftfold.actors.determinism.secure_random import KEY_BYTES
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.tools.history.log_reader import open_history


def deal(directory: Path) -> tuple[int, ...]:
    with replica(directory, "dealer:app") as running:
        with BlockingClient("127.0.0.1", running.port) as client:
            cards = client.ask("table", Deal()).cards
        assert running.stop() == 0
    return tuple(cards)


def entropy_in(directory: Path) -> list[bytes]:
    history = open_history(directory)
    entries = history.entries(1, history.last)
    bodies = [bytes(body) for entry, body in entries if entry.kind == EntryKind.TIME]
    return [body for body in bodies if len(body) == KEY_BYTES]


@pytest.mark.long
def test_a_restored_copy_deals_different_cards(tmp_path: Path) -> None:
    original, restored = tmp_path / "original", tmp_path / "restored"
    first = deal(original)
    shutil.copytree(original, restored)
    assert len({first, deal(original), deal(restored)}) == 3
    (shared, own), (copied, other) = entropy_in(original), entropy_in(restored)
    assert shared == copied and len({shared, own, other}) == 3


def invite(directory: Path) -> UUID:
    with replica(directory, "invitations:app") as running:
        with BlockingClient("127.0.0.1", running.port) as client:
            code = client.ask("acme", Host.invite())
        assert running.stop() == 0
    return code


@pytest.mark.campaign
def test_a_restored_copy_draws_different_uuids(tmp_path: Path) -> None:
    original, restored = tmp_path / "original", tmp_path / "restored"
    first = invite(original)
    shutil.copytree(original, restored)
    assert len({first, invite(original), invite(restored)}) == 3
