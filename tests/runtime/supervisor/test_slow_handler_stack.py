"""A slow handler's stack is reported whole, although logic writes it in pieces."""

from types import SimpleNamespace

from leftfold.runtime.supervisor import stalls


def test_a_stack_is_read_once_it_is_complete(tmp_path, monkeypatch):
    path, earlier = tmp_path / "overrun.txt", "an earlier stack\n"
    path.write_text(earlier)
    header = "Current thread 0x1 (most recent call first):\n"
    # An empty piece is a poll during which logic was not scheduled.
    pieces = ["", header, "", '  File "a.py"', "", ", line 1 in slow\n", '  File "b.py", line 2\n']
    whole = "".join(pieces)

    def write_next(_seconds):
        with path.open("a") as file:
            file.write(pieces.pop(0) if pieces else "")

    monkeypatch.setattr(stalls, "time", SimpleNamespace(monotonic=lambda: 0.0, sleep=write_next))

    assert stalls._read_stack(path, len(earlier)) == whole
