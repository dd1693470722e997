"""The cache has changed since c87f290: what it stored opens, and its log is folded by the code of its
time."""

from pathlib import Path

import pytest
from replica import replica
from stores import HERE, unpack

from leftfold.actors.cache import Execute
from leftfold.runtime.blocking_client import BlockingClient


def test_the_log_of_an_older_cache_is_folded_by_the_code_that_answered_it(tmp_path: Path) -> None:
    """It refused to append beyond 48 KiB, which is far from the limit of later ones."""
    directory = tmp_path / "replica"
    unpack(HERE / "c87f290", "cache", "killed", directory)
    with (
        replica(directory, "leftfold.actors.cache:app") as running,
        BlockingClient("127.0.0.1", running.port) as client,
    ):
        words = (
            b"STRLEN refused",
            b"GET text",
            b"GET count",
            b"HGETALL hash",
            b"EXISTS later soon",
        )
        found = client.ask(0, Execute([word.split() for word in words])).resp
        appended = client.ask(0, Execute([[b"APPEND", b"refused", b"x" * 12_500]])).resp

    assert found == (
        b":37000\r\n$5\r\nhello\r\n$1\r\n1\r\n*4\r\n$1\r\nf\r\n$1\r\nv\r\n$1\r\ng\r\n$1\r\nw\r\n:1\r\n"
    )
    assert appended == b":49500\r\n"


@pytest.mark.parametrize("end", ["killed", "stopped"])
def test_a_command_that_was_unknown_stays_so_in_the_log_of_its_time(
    tmp_path: Path, end: str
) -> None:
    """A script of a16c190 has stored the type of what DUMP gave it: a table, which is an error."""
    directory = tmp_path / "replica"
    unpack(HERE / "a16c190", "cache", end, directory)
    with (
        replica(directory, "leftfold.actors.cache:app") as running,
        BlockingClient("127.0.0.1", running.port) as client,
    ):
        words = (b"GET dumped", b"EXPIRETIME text", b"HGET hash f", b"SELECT 3", b"GET other")
        found = client.ask(0, Execute([word.split() for word in words])).resp
        script = b"return type(redis.pcall('DUMP', 'text'))"
        again = client.ask(0, Execute([[b"EVAL", script, b"0"]])).resp

    assert found == b"$5\r\ntable\r\n:8000000000\r\n$1\r\nv\r\n+OK\r\n$5\r\nhello\r\n"
    assert again == b"$6\r\nstring\r\n"
