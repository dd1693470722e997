"""C admits the key of a new actor only if Python would."""

from datetime import date
from uuid import UUID

import pytest

from leftfold import Actor, App, Folded, command
from leftfold.actors.protocol.slot_layout import EntryKind, SlotType, pack_command, padded

SESSION = b"s" * 16
KEYS = [b"", b"\xff", "é".encode(), b'["a",1]', b'["a", 1]', b'["\xff",1]', b'["2030-01-01",1]']
KEYS += [byte * size for byte in (b"a", b"\xff") for size in (7, 8, 9, 16, 17, 200, 600, 2000)]


@pytest.mark.parametrize("kind", [str, int, bytes, UUID, tuple[date, int], tuple[str, int]])
def test_both_paths_give_the_same_answers(kind):
    class Box(Actor[kind]):
        @command
        def touch(self) -> None: ...

    def outcome(in_python):
        fold = Folded(App(actors=[Box]), strict=in_python)
        id, body = fold.app.encode(Box.touch())
        slots = [pack_command(0, SESSION, 0, 0, b"", b"", type_=SlotType.OPEN)]
        slots += [pack_command(id, SESSION, at, 1, key, body) for at, key in enumerate(KEYS, 1)]
        machine, entry = fold.machine, b"".join(map(padded, slots))
        index = machine.state.index + 1
        outputs = machine.apply_entry(index, fold.time_ns, EntryKind.COMMANDS, entry)
        assert 0 < machine.state.actors_count < len(KEYS)
        return outputs

    assert outcome(in_python=False) == outcome(in_python=True)
