"""`upgrade --check` tells, in one run, all that the step to cluster version 16 would refuse or change."""

import json
import linecache
import socket
from textwrap import indent

import pytest
from attrs import evolve
from processes.command import NO_BYTECODE, leftfold
from samples.releases import IMPORTS, release  # noqa: F401 (a fixture)
from samples.upgraded_shop import NAME, record_of, write_sources
from samples.written_log import WrittenLog

from leftfold.actors.protocol.build_record import BuildRecord
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.tools.history.comparing.agreement import Agreement
from leftfold.tools.history.comparing.version_changes import version_changes

# ruff: noqa: F811 (tests take that fixture)

SOURCE = """
TICK = timedelta(milliseconds=100)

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


def schedule(options):
    return f"self.context.schedule(Account.expire(), {options})"


@pytest.mark.parametrize(
    ("start", "expire", "finding"),
    [
        (
            REFUND,
            f"{DELETE}  # here",
            "Account starts effects, and Account.expire deletes the actor when a timer",
        ),
        (REFUND, "pass", None),
        ("pass", DELETE, None),
        (schedule("every=TICK") + "  # here", "pass", "Account.start sets a schedule"),
        (schedule("'* * * * * *'") + "  # here", "pass", "Account.start sets a schedule"),
        (
            schedule("every=timedelta(seconds=seconds)") + "  # here",
            "pass",
            "Account.start may set",
        ),
        (schedule("every=TICK, catch_up=False"), "pass", None),
        (schedule("every=20 * TICK"), "pass", None),
        (schedule("'* * * * *'"), "pass", None),
        (schedule("f'0 0 {min(seconds, 28)} * *'"), "pass", None),
        (schedule("f'*/{seconds} * * * * *'") + "  # here", "pass", "Account.start may set"),
        (schedule("every=timedelta(days=seconds)"), "pass", None),
        (schedule("every=seconds * timedelta(hours=1)"), "pass", None),
        (schedule("every=seconds * TICK") + "  # here", "pass", "Account.start may set"),
    ],
)
def test_the_source_shows_what_no_command_has_met(release, start, expire, finding):
    check_finding(release(SOURCE.format(start=start, expire=expire)).app, finding)


def test_an_app_that_limits_the_wait_for_timers_gets_no_warning_of_ticks(release):
    source = SOURCE.format(start=schedule("every=TICK"), expire="pass")

    check_finding(release(source, options="wait_for_timers_s=60").app, None)


JOB = "self.context.for_each(Account.start(), then=Account.expire())"
WEBHOOK = "self.context.start(Webhook('https://example.org', ''))"
RESULT = "@on_result\ndef done(self, _: {}, result: {} | GaveUp) -> None:\n    {}"
TIDY = "def tidy(self):\n    self.seen.sort()  # here\n@query\ndef first(self) -> None:\n    {}"


@pytest.mark.parametrize(
    ("start", "members", "finding"),
    [
        (JOB, "@timer  # here\ndef expire(self) -> None: ...", "Account.expire ends a job"),
        (
            JOB,
            "@timer\ndef expire(self) -> None: self.note()\ndef note(self): self.context.job",
            None,
        ),
        (REFUND, RESULT.format("Refund", "bool", "if result: ...  # here"), "Account.done tests"),
        (REFUND, RESULT.format("Refund", "bool", "isinstance(result, bool) and result"), None),
        (
            "pass",
            f"@command  # here\ndef call(self) -> None: {WEBHOOK}",
            "Account.call starts a Webhook",
        ),
        (WEBHOOK, RESULT.format("Webhook", "object", "pass"), None),
        ("pass", TIDY.format("self.tidy()"), "The query Account.first changes `seen`"),
        ("pass", TIDY.format("self.seen.copy().sort()"), None),
    ],
)
def test_the_source_shows_work_that_would_be_lost(release, start, members, finding):
    source = SOURCE.partition("    @timer")[0].format(start=start)
    members = indent(f"seen: list[int] = []\n{members}\n", "    ")
    check_finding(release(f"from leftfold.webhook import Webhook\n{source}{members}").app, finding)


def check_finding(app, finding):
    assert version_changes(app, 16) == []
    warnings = version_changes(app, 15)
    assert len(warnings) == bool(finding)
    for warning in warnings:
        file, line = warning.rpartition("(")[2].removesuffix(").").split(":")
        assert warning.startswith(finding)
        assert linecache.getline(file, int(line)).endswith("# here\n")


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


@pytest.mark.campaign
def test_mistakes_and_failing_commands_are_listed_together_by_line(release, tmp_path):
    start = "self.context.set_timer(Account.expire(), after=timedelta(seconds=1))"
    app = "\napp = App(actors=[Account])\n"
    old = SOURCE.format(start=start, expire="pass")
    new = SOURCE.format(start=f"{start}; 1 // seconds", expire=f"{REFUND}; {DELETE}; [][0]")
    new += "    MAX: int = 5\n    MIN: int = 1\n"
    module = release(old)
    record = BuildRecord.read(record_of(write_sources(tmp_path / "old", IMPORTS + old + app)))
    log = WrittenLog(tmp_path / "data", module.app, NAME)
    log.append(EntryKind.TERM_START, [evolve(record, rules=15).encode()])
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
    assert [line.split()[0] for line in lines] == ["MAX:", "MIN:"]
    assert any("Account.expire deletes" in warning for warning in report["warnings"])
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
