"""`upgrade --check` tells, in one run, all that the step to a new cluster version would refuse or change."""

import json
import linecache
import socket

import pytest
from attrs import evolve
from processes.command import NO_BYTECODE, leftfold
from samples.releases import IMPORTS, release  # noqa: F401 (a fixture)
from samples.upgraded_shop import NAME, record_of, write_sources
from samples.written_log import WrittenLog

from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.rules import OLDEST_LIVE
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.tools.history.comparing.agreement import Agreement
from leftfold.tools.history.comparing.upgrade_check import SKIPPED_RELEASE

# ruff: noqa: F811 (tests take that fixture)

SOURCE = """
@effect
class Refund(Effect[bool]): ...

class Account(Actor[str]):
    @command
    def start(self, seconds: int = 1) -> None:
        {start}

    @timer
    def expire(self) -> None:
        {expire}
"""
REFUND, DELETE = "self.context.start(Refund())", "self.context.delete()"


def test_a_side_goes_on_alone_once_the_other_has_ended():
    ours, _ = Agreement.pair()
    with ours.own:
        assert not ours.holds_for(b"")


def test_the_sides_agree_only_on_the_same_bytes():
    first, second = socket.socketpair()
    with first, second, socket.socket() as unused:
        second.sendall(bytes(16))
        assert not Agreement(first, unused).holds_for(b"reply")
        second.sendall(second.recv(16))
        assert Agreement(first, unused).holds_for(b"reply")


@pytest.mark.long
def test_mistakes_and_failing_commands_are_listed_together_by_line(release, tmp_path):
    start = "self.context.set_timer(Account.expire(), after=timedelta(seconds=1))"
    app = "\napp = App(actors=[Account], scratch=[])\n"
    old = SOURCE.format(start=start, expire="pass")
    new = SOURCE.format(start=f"{start}; 1 // seconds", expire=f"{REFUND}; {DELETE}; [][0]")
    for name in ("high", "low"):
        new += f"    @command\n    def mark_{name}(self) -> None:\n        self.{name} = 1\n"
    module = release(old)
    record = BuildRecord.read(record_of(write_sources(tmp_path / "old", IMPORTS + old + app)))
    log = WrittenLog(tmp_path / "data", module.app, NAME)
    log.append(EntryKind.TERM_START, [evolve(record, rules=OLDEST_LIVE).encode()])
    log.commands(log.open_session())
    log.commands(log.command("a", module.Account.start(1)))
    # More lines than a pipe holds, after an entry on which the sides agree.
    log.commands(*(log.command("b", module.Account.start(0)) for _ in range(600)))
    log.append(EntryKind.TIME)
    log.close()
    sources = write_sources(tmp_path / "new", IMPORTS + new + app)

    def check(*options):
        arguments = "upgrade", "--check", NAME, "--dir", log.directory, *options
        return leftfold(*arguments, cwd=sources, variables=NO_BYTECODE)

    done = check("--allow-differences", "--json")
    report = json.loads(done.stdout)
    assert (done.returncode, report["verdict"]) == (1, "refused")
    lines = [linecache.getline(each["file"], each["line"]) for each in report["mistakes"]]
    assert [line.split()[0] for line in lines] == ["self.high", "self.low"]
    failing = {each["source"]: each["count"] for each in report["answer_groups"] if each["source"]}
    ends = {
        linecache.getline(file, int(line)).split("; ")[-1].strip(): count
        for source, count in failing.items()
        for file, line in [source.split(":")]
    }
    assert ends == {"1 // seconds": 600, "[][0]": 1}
    text = check().stdout
    assert "because of 2 mistakes" in text
    assert all(f"({source})" in text for source in failing)


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("version", [OLDEST_LIVE - 1, OLDEST_LIVE])
def test_the_check_fails_for_a_cluster_below_the_version_floor(release, tmp_path, version):
    source = SOURCE.format(start="pass", expire="pass")
    module = release(source)
    sources = write_sources(
        tmp_path / "app", IMPORTS + source + "\napp = App(actors=[Account], scratch=[])\n"
    )
    record = evolve(BuildRecord.read(record_of(sources)), rules=version)
    log = WrittenLog(tmp_path / "data", module.app, NAME)
    log.append(EntryKind.TERM_START, [record.encode()])
    log.close()

    arguments = "upgrade", "--check", NAME, "--dir", log.directory, "--allow-differences"
    done = leftfold(*arguments, cwd=sources, variables=NO_BYTECODE)

    is_too_old = version < OLDEST_LIVE
    assert done.returncode == (1 if is_too_old else 0), done.stdout
    assert (SKIPPED_RELEASE.format(version=version) in done.stdout) == is_too_old
