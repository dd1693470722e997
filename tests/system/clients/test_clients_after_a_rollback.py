"""Clients with a release's code go on after its rollback, and the rollback names what they lose."""

import asyncio
import importlib
from collections.abc import Iterator
from pathlib import Path
from types import ModuleType

import pytest
from attrs import frozen
from imported_modules import imports_undone
from processes.command import NO_BYTECODE, leftfold
from processes.replica import replica
from samples.upgraded_shop import NAME, write_sources

from leftfold import BadRequest, BlockingClient, Client

OLD = """
from leftfold import Actor, App, command, query

class League(Actor[str]):
    players: list[str] = []

    @command
    def load(self, player: str, rank: int = 1) -> tuple[int, int]:
        self.players.append(player)
        return len(self.players), rank

    @command
    def count(self) -> int:
        return len(self.players)
    # Further methods

app = App(actors=[League], strict_releases=True)
"""
QUERIES = """
    @query
    def used(self) -> None: ...

    @query
    def unused(self) -> None: ...
"""
NEW = OLD.replace("rank: int = 1", "rank: int = 2, season: int = 0, tags: list[str] = []")
NEW = NEW.replace("    # Further methods\n", QUERIES)
ROUNDS = 200

pytestmark = pytest.mark.campaign


@frozen
class RolledBack:
    address: str
    code: ModuleType
    """That of the withdrawn build."""
    output: str


@pytest.fixture(scope="module")
def rolled_back(tmp_path_factory: pytest.TempPathFactory) -> Iterator[RolledBack]:
    root = tmp_path_factory.mktemp("leagues")
    old, new = write_sources(root / "old", OLD), write_sources(root / "new", NEW)
    with replica(root / "data", NAME, app_directory=str(old)):
        pass
    with (
        replica(root / "data", NAME, app_directory=str(new)) as running,
        pytest.MonkeyPatch.context() as patch,
        imports_undone(),
    ):
        patch.syspath_prepend(new)
        code = importlib.import_module(NAME.partition(":")[0])
        address = f"127.0.0.1:{running.port}"
        upgrade(address, new, "--wait", NAME)
        with BlockingClient.connect(address) as client:
            client.at(code.League, "a").load("Pat")
            client.at(code.League, "a").used()
        yield RolledBack(address, code, upgrade(address, new, "--back"))


def upgrade(address: str, cwd: Path, *arguments: str) -> str:
    done = leftfold("upgrade", "--connect", address, *arguments, cwd=cwd, variables=NO_BYTECODE)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def test_the_rollback_names_only_the_lost_methods_that_were_called(rolled_back: RolledBack) -> None:
    assert "warning: The withdrawn build has had calls of League.used, which" in rolled_back.output


@pytest.mark.parametrize("caller", [None, "ann"])
def test_a_call_works_unless_it_passes_a_new_argument(rolled_back: RolledBack, caller) -> None:
    with BlockingClient.connect(rolled_back.address) as client:
        league = client.at(rolled_back.code.League, f"single {caller}", caller=caller)

        # Python encodes the first call, and C the second. Both send the client's default rank.
        assert [league.load("Pat"), league.load("Sam")] == [(1, 2), (2, 2)]
        with pytest.raises(BadRequest, match="has no field season"):
            league.load("Kim", season=0)
        with pytest.raises(BadRequest, match="has no field tags"):
            league.load("Kim", tags=["new"])


@pytest.mark.parametrize("caller", [None, "ann"])
def test_commands_in_flight_together_keep_their_order(rolled_back: RolledBack, caller) -> None:
    league = rolled_back.code.League
    commands = [league.load("Pat"), league.count()] * ROUNDS
    expected = [reply for count in range(1, ROUNDS + 1) for reply in ((count, 2), count)]

    async def ask_at_once() -> list[object]:
        async with Client.connect(rolled_back.address) as client:
            calls = (client.ask(f"tasks {caller}", each, caller=caller) for each in commands)
            return await asyncio.gather(*calls)

    with BlockingClient.connect(rolled_back.address) as client:
        pairs = [(f"batch {caller}", each) for each in commands]
        assert client.ask_many(pairs, caller=caller) == expected
    assert asyncio.run(ask_at_once()) == expected
