"""The cache has changed since the first release (c87f290). Data from older releases still opens,
and its log is replayed by the code that wrote it."""

from pathlib import Path

import pytest
from processes.replica import replica
from stores import HERE, unpack

from leftfold import BlockingClient
from leftfold.actors.cache import Execute


@pytest.mark.campaign
def test_the_log_of_an_older_cache_is_replayed_by_the_code_that_wrote_it(tmp_path: Path) -> None:
    """That code refused to append beyond 48 KiB, which is far below the limit of later releases."""
    directory = tmp_path / "replica"
    unpack(HERE / "c87f290", "cache", "killed", directory)
    with (
        replica(directory, "leftfold.actors.cache:app") as running,
        BlockingClient("127.0.0.1", running.port) as client,
    ):
        commands = (
            b"STRLEN refused",
            b"GET text",
            b"GET count",
            b"HGETALL hash",
            b"EXISTS later soon",
        )
        replies = client.ask(0, Execute([command.split() for command in commands])).resp
        appended = client.ask(0, Execute([[b"APPEND", b"refused", b"x" * 12_500]])).resp

    assert replies == (
        b":37000\r\n$5\r\nhello\r\n$1\r\n1\r\n*4\r\n$1\r\nf\r\n$1\r\nv\r\n$1\r\ng\r\n$1\r\nw\r\n:1\r\n"
    )
    assert appended == b":49500\r\n"


@pytest.mark.campaign
@pytest.mark.parametrize("end", ["killed", "stopped"])
@pytest.mark.needs("lupa")
def test_a_command_that_was_unknown_stays_unknown_in_the_old_log(tmp_path: Path, end: str) -> None:
    """Under a16c190, a script stored the type of DUMP's result: a table, which means an error."""
    directory = tmp_path / "replica"
    unpack(HERE / "a16c190", "cache", end, directory)
    with (
        replica(directory, "leftfold.actors.cache:app") as running,
        BlockingClient("127.0.0.1", running.port) as client,
    ):
        commands = (b"GET dumped", b"EXPIRETIME text", b"HGET hash f", b"SELECT 3", b"GET other")
        replies = client.ask(0, Execute([command.split() for command in commands])).resp
        script = b"return type(redis.pcall('DUMP', 'text'))"
        again = client.ask(0, Execute([[b"EVAL", script, b"0"]])).resp

    assert replies == b"$5\r\ntable\r\n:8000000000\r\n$1\r\nv\r\n+OK\r\n$5\r\nhello\r\n"
    assert again == b"$6\r\nstring\r\n"
