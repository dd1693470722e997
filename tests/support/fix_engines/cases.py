"""Runs QuickFIX's acceptance cases for a FIX 4.4 acceptor.

A line of a case begins with `I` (send this), `E` (expect this), `i` (connect or disconnect) or `e`
(expect a disconnect), and then perhaps the number of a connection and a comma.
"""

import re
from collections.abc import Callable

import pytest
from paths import DATA

from .peers import Peer, completed, stamp

DICTIONARY = DATA / "fix/FIX44.xml"
CASES = {path.stem: path for path in sorted(DATA.glob("fix/fix44/*.def"))}
VENUE, MEMBER = "ISLD", "TW44"
needs_cases = pytest.mark.skipif(not CASES, reason=f"{DATA}/fix is missing: set LEFTFOLD_DATA")

LINE = re.compile(r"([IiEe])(?:(\d),)?(.*)")
TIME_TAGS = (42, 52, 60, 122)
TIME = re.compile(r"\d{8}-\d\d:\d\d:\d\d(\.\d{3})?")


def run_case(name: str, connect: Callable[[], Peer]) -> None:
    peers: dict[str | None, Peer] = {}
    lines = CASES[name].read_text("latin-1").split("\n")
    try:
        for number, line in enumerate(lines, 1):
            if not line.strip() or line.startswith("#"):
                continue
            action, which, text = LINE.fullmatch(line.strip()).groups()
            where = f"{name}, line {number}"
            if (action, text) == ("i", "CONNECT"):
                peers[which] = connect()
            elif action == "i":
                peers.pop(which).leave()
            elif action == "e":
                assert peers[which].fields() is None, where
                peers.pop(which).close()
            elif action == "I":
                peers[which].write(completed(_with_times(text, peers[which].time_s())))
            else:
                fields = peers[which].fields()
                assert fields is not None, f"{where}: disconnected"
                expected = [part.split("=", 1) for part in text.split("\x01")[:-1]]
                _compare(fields, expected, where)
    finally:
        for peer in peers.values():
            peer.leave()


def _with_times(text: str, time_s: float) -> str:
    return re.sub(r"<TIME([+-]\d+)?>", lambda found: stamp(time_s + int(found[1] or 0)), text)


def _compare(fields: list[tuple[int, str]], expected: list[list[str]], where: str) -> None:
    """Times only need their form. The peer has verified the length and checksum, which they alter."""
    assert all(TIME.fullmatch(value) for tag, value in fields if tag in TIME_TAGS), where
    actual, wanted = (
        [(int(tag), "" if int(tag) in TIME_TAGS else value) for tag, value in each]
        for each in (fields, expected)
    )
    actual, wanted = (
        [pair for pair in each if pair[0] not in (9, 10)] for each in (actual, wanted)
    )
    assert actual == wanted, f"{where}: {actual} instead of {wanted}"
