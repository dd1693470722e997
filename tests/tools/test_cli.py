"""The command line: every failure is a one-line message and an exit code, never a traceback."""

import os
import re
import subprocess
import sys
from collections.abc import Iterator
from contextlib import redirect_stdout
from pathlib import Path
from typing import Any, get_args

import pytest
from cyclopts import App, Parameter

from leftfold.runtime.errors import OperatorError
from leftfold.runtime.protocol.release import VERSION
from leftfold.runtime.replica.host_address import parse_address
from leftfold.tools import cli
from leftfold.tools.cli import COMMANDS, call
from leftfold.tools.commands import doctor
from leftfold.tools.terminal.option_ranges import Range
from leftfold.tools.terminal.spellings import with_positionals


def leftfold(*arguments: str, **options: object) -> subprocess.CompletedProcess[str]:
    """Run the command as a shell would."""
    return subprocess.run(
        [sys.executable, "-m", "leftfold.tools.cli", *arguments],
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
        **options,  # type: ignore[call-overload]
    )


@pytest.mark.campaign
@pytest.mark.parametrize("name", [name for name, _ in COMMANDS])
def test_every_command_has_help(name: str, capsys: pytest.CaptureFixture[str]) -> None:
    code = call([name, "--help"])

    output = capsys.readouterr().out
    assert code == 0
    assert f"leftfold {name}" in output
    assert any(heading in output for heading in ("Arguments", "Parameters", "Commands", "General"))
    for nothing in ('""', "()", "False", "None"):
        assert f"[default: {nothing}]" not in output


def test_help_lists_every_command(capsys: pytest.CaptureFixture[str]) -> None:
    code = call(["--help"])

    output = capsys.readouterr().out
    assert code == 0
    for name, _ in COMMANDS:
        assert f" {name} " in output
    assert "--install-completion" in output


@pytest.mark.long
def test_a_misspelled_command_gets_a_suggestion() -> None:
    process = leftfold("replya")

    assert process.returncode == cli.EXIT_USAGE
    assert process.stdout == ""
    assert "replay" in process.stderr
    assert len(process.stderr.splitlines()) == 1


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        (["run"], "`leftfold run` needs APP. See `leftfold run --help`."),
        (
            ["schema", "check", "a:b", "c", "d"],
            "`leftfold schema check` takes fewer arguments: 'c' is one too many. See `leftfold schema check --help`.",
        ),
    ],
)
def test_too_few_or_too_many_arguments_are_a_one_line_error(
    arguments: list[str], expected: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert call(arguments) == cli.EXIT_USAGE

    output = capsys.readouterr()
    assert output.out == ""
    assert output.err.endswith(f"{expected}\n")
    assert output.err.count("\n") == 1


@pytest.mark.long
def test_a_misspelled_option_gets_a_suggestion() -> None:
    process = leftfold("doctor", "--jsom")

    assert process.returncode == cli.EXIT_USAGE
    assert "--json" in process.stderr
    assert len(process.stderr.splitlines()) == 1


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        (["run", "a:b", "--port", "65536"], "--port. Allowed: 0 to 65535."),
        (["run", "a:b", "--resp", "-1"], "--resp. Allowed: 0 to 65535."),
        (["run", "a:b", "--handler-budget-ms", "0"], "--handler-budget-ms. Allowed: 1 to"),
        (["run", "a:b", "--drain-s", "-1"], "--drain-s. Allowed: 0 to 86400."),
        (["run", "a:b", "--drain-s", "nan"], "--drain-s. Allowed: 0 to 86400."),
        (["run", "a:b", "--snapshot-log-mib", "nan"], "Allowed: 0.001 to 1048576."),
        (["run", "a:b", "--disk-max-gib", "-1"], "--disk-max-gib. Allowed: 0.25 to 1024."),
        (["run", "a:b", "--replica", "0"], "--replica. Allowed: 1 to 4294967295."),
        (["up", "a:b", "--replicas", "0"], "--replicas. Allowed: 1 to 9."),
        (["up", "a:b", "--port", "65500"], "--port. Allowed: 0 to 65435."),
        (["up", "a:b", "--restart-s", "inf"], "--restart-s. Allowed: 0 to 86400."),
        (
            ["join", "h:1", "--dir", "d", "--peer-address", "h:2", "--port", "-1"],
            "--port. Allowed:",
        ),
        (["dev", "a:b", "--port", "-1"], "--port. Allowed: 0 to 65535."),
        (["dev", "a:b", "--last", "0"], "--last. Allowed: 1 to 100000."),
        (["demo", "--orders", "0"], "--orders. Allowed: 1 to 100000000."),
        (["members", "--wait-s", "-1"], "--wait-s. Allowed: 0 to 86400."),
        (["transfer", "-1"], "Allowed: 0 to 4294967295."),
        (["pause", "1", "--seconds", "-1"], "--seconds. Allowed: 0 to 86400."),
        (["metrics", "--port", "70000"], "--port. Allowed: 0 to 65535."),
        (["top", "--interval", "nan"], "--interval. Allowed: 0.1 to 86400."),
        (["top", "--interval", "inf"], "--interval. Allowed: 0.1 to 86400."),
        (["top", "--interval", "0"], "--interval. Allowed: 0.1 to 86400."),
        (["stat", "--seconds", "0"], "--seconds. Allowed: 0.01 to 3600."),
        (["profile", "--seconds", "0.5"], "--seconds. Allowed: 1 to 3600."),
        (["kill", "-1"], "Allowed: 1 to 4294967295."),
        (["demo", "--seed", "-1"], "--seed. Allowed: 0 to"),
    ],
)
def test_a_number_out_of_range_is_refused_with_the_range(
    arguments: list[str], expected: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert call(arguments) == cli.EXIT_USAGE

    output = capsys.readouterr()
    assert output.out == ""
    assert expected in output.err
    assert output.err.count("\n") == 1


def options_of(command: App) -> Iterator[tuple[str, Any, Parameter]]:
    """(name, type, Parameter) for each argument and option of a command and its subcommands."""
    if command.default_command is not None:
        for argument in command.assemble_argument_collection():
            yield argument.name, argument.hint, argument.parameter
    for name in command:
        if not name.startswith("-"):
            yield from options_of(command[name])


@pytest.mark.parametrize("name", [name for name, _ in COMMANDS])
def test_every_number_of_every_command_has_a_range(name: str) -> None:
    unbounded = [
        option
        for option, hint, parameter in options_of(cli.cli[name])
        if {int, float} & {hint, *get_args(hint)}
        and not any(isinstance(validator, Range) for validator in parameter.validator)
    ]

    assert unbounded == []


@pytest.mark.long
def test_an_operator_error_is_one_line_with_exit_code_1(tmp_path: Path) -> None:
    process = leftfold("doctor", str(tmp_path / "nowhere"))

    assert process.returncode == cli.EXIT_OPERATOR
    assert process.stdout == ""
    assert process.stderr.count("\n") == 1
    assert process.stderr.endswith("name an existing one to measure.\n")


@pytest.mark.parametrize(
    ("raised", "code"),
    [
        (OperatorError("Fix it."), cli.EXIT_OPERATOR),
        (KeyboardInterrupt(), cli.EXIT_INTERRUPTED),
    ],
)
def test_each_exception_has_its_exit_code(
    raised: BaseException, code: int, monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    def examine(directory: Path) -> None:
        del directory
        raise raised

    monkeypatch.setattr(doctor, "_examine", examine)

    assert call(["doctor", str(tmp_path)]) == code


INTERRUPTED = """
import atexit, os, signal, sys
moment = sys.argv.pop(1)

class Interrupt:
    def find_spec(self, name, path=None, target=None):
        if name == moment:
            os.kill(os.getpid(), signal.SIGINT)

if moment == "the end":
    atexit.register(os.kill, os.getpid(), signal.SIGINT)
sys.meta_path.insert(0, Interrupt())
from leftfold.tools.__main__ import main
main()
"""


@pytest.mark.parametrize(
    "moment", ["leftfold.tools.cli", "cyclopts", "leftfold.runtime.errors", "the end"]
)
def test_ctrl_c_is_quiet_during_import_and_at_exit(moment: str) -> None:
    """The signal comes in the middle of the import, or after the command's last output."""
    process = subprocess.run(
        [sys.executable, "-P", "-c", INTERRUPTED, moment, "--version"],
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )

    assert process.returncode == 130
    assert process.stderr == ""
    assert process.stdout == (VERSION + "\n" if moment == "the end" else "")


@pytest.mark.campaign
def test_ctrl_c_stays_ignored_where_the_caller_had_it_ignored() -> None:
    """A shell starts background jobs with Ctrl-C ignored."""
    shell = f"trap '' INT; exec {sys.executable} -P -c \"$0\" leftfold.tools.cli --version"
    process = subprocess.run(
        ["/bin/sh", "-c", shell, INTERRUPTED],
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )

    assert process.returncode == 0
    assert process.stdout == VERSION + "\n"


@pytest.mark.long
def test_a_closed_pipe_causes_no_traceback(tmp_path: Path) -> None:
    """`leftfold doctor | true`, with the pipe closed before the first byte is written."""
    reading, writing = os.pipe()
    os.close(reading)

    process = subprocess.run(
        [sys.executable, "-m", "leftfold.tools.cli", "doctor", "--json", str(tmp_path)],
        stdout=writing,
        stderr=subprocess.PIPE,
        text=True,
        timeout=60,
        check=False,
    )

    os.close(writing)
    assert process.stderr == ""
    assert process.returncode == 0


@pytest.mark.long
def test_completion_installs_for_the_shell_that_asks(tmp_path: Path) -> None:
    process = leftfold(
        "--install-completion",
        env={**os.environ, "HOME": str(tmp_path), "SHELL": "/bin/bash"},
    )

    assert process.returncode == 0, process.stderr
    installed = [path for path in tmp_path.rglob("*") if path.is_file()]
    assert any("leftfold" in path.read_text() for path in installed)


@pytest.mark.campaign
def test_the_version_is_the_packages() -> None:
    assert leftfold("--version").stdout.strip() == VERSION


def test_help_groups_the_commands_by_task(capsys: pytest.CaptureFixture[str]) -> None:
    call(["--help"])

    output = capsys.readouterr().out
    wanted = [word for task, names in cli.TASKS.items() for word in (task.split()[0], *names)]
    listed = re.findall(r"^(?:╭─|│) (\w[\w-]*) ", output, re.MULTILINE)
    assert listed == [*wanted, "Options"]
    assert listed[:7] == ["Start", "demo", "new", "dev", "run", "console", "Develop"]


def test_only_the_main_help_ends_with_how_a_cluster_is_found(
    capsys: pytest.CaptureFixture[str],
) -> None:
    call(["--help"])
    assert "127.0.0.1:7700" in capsys.readouterr().out.rpartition("╯")[2]

    call(["doctor", "--help"])
    assert not capsys.readouterr().out.rpartition("╯")[2].strip()


@pytest.mark.parametrize(
    ("written", "released"),
    [
        ("status --json --dir d", "status d --json"),
        ("top -d d", "top d"),
        ("log stat --dir=d", "log stat d"),
        ("log --dir stat", "log ./stat"),
        ("status --dir=-d", "status ./-d"),
        ("trace --dir d ab 7", "trace d ab 7"),
        ("trace ab --dir d 7", "trace d ab 7"),
        ("backup --dir d -- -", "backup d -"),
        ("restore --dir d b.tar --json", "restore b.tar d --json"),
        ("bench replica -d d", "bench replica --dir d"),
        ("members --connect h:1,h:2", "members --address h:1,h:2"),
        ("join --connect h:1 -d d --peer-address h:2", "join h:1 -d d --peer-address h:2"),
    ],
)
def test_directory_and_address_have_one_spelling_everywhere(written: str, released: str) -> None:
    def parsed(words: list[str]) -> object:
        command, bound, _ = cli.cli.parse_args(words, exit_on_error=False)
        return command, bound.arguments

    assert parsed(with_positionals(cli.cli, written.split())) == parsed(released.split())


@pytest.mark.parametrize(
    "line", ["status --dir", "status a --dir b", "types a:b --dir d", "nothing --dir d"]
)
def test_a_directory_that_does_not_fit_is_a_usage_error(line: str) -> None:
    assert call(line.split()) == cli.EXIT_USAGE


def _leaf_commands() -> list[str]:
    subcommands = [
        f"{name} {subcommand}"
        for name in cli.GROUPS
        for subcommand in cli.cli[name]
        if not subcommand.startswith("-")
    ]
    names = [name for name, _ in cli.COMMANDS] + subcommands
    return [name for name in names if cli.cli.parse_commands(name)[1][-1].default_command]


@pytest.mark.long
def test_every_command_accepts_every_spelling_of_directory_and_address() -> None:
    wanted = {
        "directory": (("--dir", "-d"), "some/data"),
        "connect": (("--connect",), "h:1"),
        "address": (("--connect", "--address"), "h:1"),
        "cluster": (("--connect", "--address"), "h:1"),
    }
    # These parameters have such a name, but are a stream's URL and cluster ids.
    unrelated = {("import", "address"), ("run", "cluster"), ("restore", "cluster")}
    checked: set[str] = set()
    for command in _leaf_commands():
        parameters = cli.cli.parse_commands(command)[1][-1].assemble_argument_collection()
        for parameter in parameters:
            name = parameter.field_info.name
            if name not in wanted or (command, name) in unrelated:
                continue
            spellings, value = wanted[name]
            others: list[str] = []
            for other in parameters:
                if other.required and other is not parameter:
                    others += ["1"] if other.is_positional_only() else [other.name, "1"]
            for spelling in spellings:
                words = with_positionals(cli.cli, [*command.split(), *others, spelling, value])
                _, bound, _ = cli.cli.parse_args(words, exit_on_error=False)
                assert str(bound.arguments[name]) == value, (command, spelling)
            checked.add(command)

    assert checked >= {"run", "status", "log stat", "bench bank", "join", "import", "members"}


@pytest.mark.campaign
@pytest.mark.parametrize("name", dict(COMMANDS))
def test_the_help_of_a_command_shows_its_whole_description(name, capsys):
    assert call([name, "--help"]) == 0
    shown = re.findall(r"[a-z]+", capsys.readouterr().out)
    function = cli.cli[name].default_command
    description = function.__doc__ if function else ""
    last_paragraph = description.partition("Parameters\n")[0].strip().rpartition("\n\n")[2]
    assert " ".join(re.findall(r"[a-z]+", last_paragraph)) in " ".join(shown)


def test_the_options_of_run_are_grouped(capsys):
    assert call(["run", "--help"]) == 0
    shown = capsys.readouterr().out
    assert re.findall(r"╭─ (\w+)", shown)[:3] == ["General", "Serving", "Cluster"]
    assert "Parameters" not in shown


@pytest.mark.parametrize(("command", "code"), [("set", 3), ("log", 0)])
def test_a_closed_pipe_ends_only_a_command_that_has_nothing_else_to_do(command, code, monkeypatch):
    def announce_and_work(_):
        print("What is about to change", flush=True)
        return 3

    monkeypatch.setattr(cli, "_dispatch", announce_and_work)
    reading, writing = os.pipe()
    os.close(reading)
    with open(writing, "w") as pipe, redirect_stdout(pipe):
        assert call([command]) == code


def test_a_full_disk_behind_stdout_is_one_sentence(capsys):
    with open("/dev/full", "w") as full, redirect_stdout(full):
        assert call(["--version"]) == 1
    assert (
        capsys.readouterr().err == "leftfold: Cannot write the output: No space left on device.\n"
    )


def test_a_url_is_no_address():
    with pytest.raises(OperatorError, match="write host:port"):
        parse_address("http://127.0.0.1:7700")
