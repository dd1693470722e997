"""The `leftfold` command line: the list of commands, and how each ends.

A command that fails prints one message on stderr, and exits with a code of exit_codes.py. A closed
pipe (`| head`) ends a command that only shows something, with code 0. Any other command finishes
its work without its output. No traceback is shown in any of these cases. Each command has a module
of the same name in commands/, which is imported only when it is called.

The file begins with tables of the commands, which it then registers with the parser, cyclopts.
`call` is the entry point, and handles errors in writing the output. Within it, `_dispatch` runs the
command, and turns the command's own errors into exit codes.
"""

import contextlib
import errno
import inspect
import os
import sys
from collections.abc import Generator, Sequence
from functools import cache
from importlib import import_module
from keyword import iskeyword
from typing import Any

from cyclopts import (
    App,
    ArgumentCollection,
    CycloptsError,
    Group,
    MissingArgumentError,
    Parameter,
    Token,
    UnknownOptionError,
    UnusedCliTokensError,
)

from ..actors.protocol.plain_text import several_lines
from ..runtime.errors import OperatorError
from ..runtime.protocol.release import VERSION
from ..runtime.trackers.outlets import muted_outlets
from .exit_codes import (
    EXIT_INTERRUPTED,
    EXIT_OPERATOR,
    EXIT_SEARCH_FAILED,
    EXIT_USAGE,
    SearchFailed,
)
from .terminal.log_lines import ERROR, is_journal
from .terminal.spellings import with_positionals
from .terminal.streams import DispensableStdout, discard_stdout
lazy from ..runtime.replica.settings_file import SettingsFile
lazy from .replicas.run_settings import fill_in, fill_in_server

TASKS = {
    "Start here": {
        "demo": "Send orders to an exchange, kill its leader, and check that no order was lost.",
        "new": "Create a project with an app, a test and a web page.",
        "dev": "Run a replica that restarts on each save, and show which replies changed.",
        "run": "Run a replica of an app in the foreground, until Ctrl-C.",
        "console": "Browse actors, commands and metrics in a web page, at any point in the log.",
    },
    "Develop": {
        "up": "Run a whole cluster of an app on this machine, with a live view.",
        "kill": "Kill a replica of a local cluster, to watch the others take over.",
        "pause": "Suspend a replica of a local cluster for a few seconds, then resume it.",
        "schema": "Save an app's schema to a file, and check changes for compatibility.",
        "types": "Generate TypeScript types for an app's messages.",
    },
    "Deploy": {
        "config": "Check and show the settings of `leftfold run`, and where each comes from.",
        "deploy": "Print or write the files for a new cluster: systemd, Compose or Kubernetes.",
        "certificates": "Create or renew TLS certificates for the replicas of a cluster.",
        "doctor": "Check whether this machine is fit to run a replica.",
    },
    "Cluster": {
        "members": "List the members of a cluster; add, promote or remove one.",
        "join": "Start a new replica, and add it to a running cluster.",
        "survivors": "After a loss of quorum, show which replica to restore from.",
        "transfer": "Transfer leadership to another replica.",
        "skip": "Skip the command that a running cluster is stuck on.",
        "upgrade": "Show the app's active build, roll it back, or check a new one.",
    },
    "Monitor": {
        "status": "Show what a replica is doing, or what it last did before it stopped.",
        "top": "Show a replica's metrics live in the terminal.",
        "stat": "Print all metrics of a running or stopped replica: rates, percentiles, rings.",
        "metrics": "Serve a replica's metrics to Prometheus, until Ctrl-C.",
        "profile": "Write an HTML page that shows where a running replica spends its time.",
        "bench": "Benchmark leftfold on this machine, compared with other installed systems.",
    },
    "Debug": {
        "log": "Print a replica's log as JSON lines; `log stat` shows what fills it.",
        "trace": "Show a command's log position, its path through the processes, and its reply.",
        "replay": "Replay a replica's log to any position; show the state there, or debug a "
        "handler.",
        "diff": "Compare two positions in a log, two replicas, or two versions of an app.",
    },
    "Backlogs": {
        "jobs": "Show the progress of jobs; cancel them, or retry their failures.",
        "effects": "List pending effects; retry or abandon one.",
        "parked": "List the timers and effect results whose handler failed; retry or discard them.",
        "dead-letters": "List the imported messages that failed; retry or discard them.",
        "quarantined": "List the actors that are out of service; release or delete them.",
    },
    "Data": {
        "state": "Print the state of one actor as JSON: now, or at any position in the log.",
        "call": "Send a command or a query to an actor, or list the methods of its class.",
        "set": "Correct an actor's field, or apply a file of corrections.",
        "sql": "Query actors, commands and events with SQL: now, or at any position in the log.",
        "kept": "List the states that were saved before releases, or delete one.",
        "snapshot": "Take a snapshot of a running replica now, and wait until it is written.",
        "backup": "Back up a running or stopped replica to a directory, a tar file or S3.",
        "restore": "Create a new replica from any point in time that a backup covers.",
        "restored": "Say whether a restored cluster replaces its original, or is a copy.",
    },
    "Integrate": {
        "web": "Serve an app to browsers, as a client of its cluster.",
        "fix": "Accept FIX 4.4 connections for an app, as a client of its cluster.",
        "work": "Run the effects that an app's handlers start.",
        "mirror": "Keep PostgreSQL tables equal to the state, for reports and back offices.",
        "export": "Export every event exactly once to NATS, Redis, PostgreSQL or a file.",
        "import": "Apply each message of a stream or a file as a command, exactly once.",
        "streams": "Show the progress of exports and imports, and their dead letters.",
    },
}
"""The commands with their summaries, in the groups and the order of `leftfold --help`."""
COMMANDS = tuple(command for commands in TASKS.values() for command in commands.items())
TAKING_KEYS = ("call", "set", "state", "quarantined")
"""The commands that take an actor's key, which may begin with a dash."""
ONLY_SHOWING = (*TASKS["Monitor"], "log", "sql", "demo")
"""The commands that may print for a long time, and are of no use once nobody reads that."""
REPLAYING = (
    *TASKS["Debug"],
    "console",
    "upgrade",
    "state",
    "sql",
    "mirror",
    "kept",
    "backup",
    "restore",
)
"""The commands that run an app's code on its history, and so must not report errors to the app's
error trackers.
"""
PORTABLE = ("new", "schema", "types")
"""The commands that also run on macOS and Windows."""
EPILOGUE = (
    "Every command that takes a data directory accepts `--dir DIR`, and every command that talks "
    "to a cluster also accepts `--connect HOST:PORT,...`. Without them, a command uses the "
    "project's cluster: the one in LEFTFOLD_DIR or leftfold.toml, or else the one in the current "
    "directory, or else the one at 127.0.0.1:7700."
)


def _runs_here(command: str) -> bool:
    return sys.platform == "linux" or command in PORTABLE


def _shown_default(default: object) -> str | None:
    """The default to show in the help; None for an option that is off or empty by default."""
    return str(default) if default else None


def _module_of(command: str) -> str:
    return f"{command}_" if iskeyword(command) else command.replace("-", "_")


def _apply_settings(app: App, commands: tuple[str, ...], arguments: ArgumentCollection) -> None:
    """Fill in options from the environment and leftfold.toml."""
    if commands == ("run",):
        fill_in(arguments)
    elif commands in (("web",), ("fix",), ("mirror",)):
        fill_in_server(commands[0], arguments)
    elif commands and commands[0] in ("deploy", "export", "import", "schema", "types", "work"):
        _fill_in_app(arguments)


def _configured_app() -> Token | None:
    """Return the app that the table `[run]` of leftfold.toml names, as a token for the parser.

    This function is not in run_settings.py, since that file needs Linux and PORTABLE commands also
    use the app.
    """
    file = SettingsFile.find()
    app = file.table("run").get("app")
    return Token(value=app, source=file.place("run", "app")) if isinstance(app, str) else None


def _fill_in_app(arguments: ArgumentCollection) -> None:
    """Give the argument `app` the configured app, unless the command line has named one."""
    for argument in arguments:
        if argument.field_info.name == "app" and not argument.tokens and (app := _configured_app()):
            argument.append(app)


def _with_checked_app(arguments: list[str]) -> list[str]:
    """Insert the configured app after an `upgrade --check` or `--wait` that has no value, since
    the parser requires one. The "checked app" is the one that `--check` will check: nothing is
    checked here."""
    option = next((word for word in arguments if word in ("--check", "--wait")), None)
    if arguments[:1] == ["upgrade"] and option:
        value_at = arguments.index(option) + 1
        lacks_value = value_at == len(arguments) or arguments[value_at].startswith("-")
        if lacks_value and (app := _configured_app()):
            return [*arguments[:value_at], app.value, *arguments[value_at:]]
    return arguments


cli = App(
    name="leftfold",
    help="Replicated domain actors: plain Python folded over a durable log.",
    version=VERSION,
    config=_apply_settings,
    help_format="markdown",
    default_parameter=Parameter(negative=(), show_default=_shown_default),
    result_action="return_value",
    suppress_keyboard_interrupt=False,
)
GROUPS = {"bench": "benches", "log": "logs", "schema": "schemas"}
"""The commands that have subcommands, each with the name of the `App` in its module that holds
them. Any other command is a function that is named like its module. These are unrelated to the
`Group`s below, which are the headings of the help."""

for _rank, (_task, _commands) in enumerate(TASKS.items()):
    _group = Group(_task, sort_key=_rank)
    for _position, (_name, _help) in enumerate(_commands.items()):
        # The command's module may not be importable here, but the help still lists the command.
        if not _runs_here(_name):
            cli.command(App(name=_name, help=_help, group=_group, sort_key=_position))
            continue
        _module = _module_of(_name)
        cli.command(
            f"leftfold.tools.commands.{_module}:{GROUPS.get(_name, _module)}",
            name=_name,
            help=_help,
            group=_group,
            sort_key=_position,
        )


@cache
def _add_own_options() -> None:
    """Complete the options of `leftfold` itself. Commands start sooner without them."""
    cli.register_install_completion_command()  # pyright: ignore[reportUnknownMemberType]
    options = Group("Options", sort_key=len(TASKS))
    for name in ("--help", "--version", "--install-completion"):
        cli[name].group = options


def import_command(arguments: Sequence[str]) -> None:
    """Import the module of the command that these arguments name, if any."""
    if arguments and arguments[0] in dict(COMMANDS) and _runs_here(arguments[0]):
        import_module(f"leftfold.tools.commands.{_module_of(arguments[0])}")


def call(arguments: Sequence[str]) -> int:
    """Run one command, and return its exit code."""
    stdout: Any = sys.stdout
    # A command that does more than show something must finish its work even if its output can no
    # longer be written.
    if arguments and arguments[0] not in ONLY_SHOWING:
        stdout = DispensableStdout(stdout)
    code = 0
    try:
        with contextlib.redirect_stdout(stdout), _temporary_credentials():
            code = _dispatch(arguments)
        sys.stdout.flush()
    except BrokenPipeError:
        discard_stdout()
    except OSError as error:
        if str(error.strerror).startswith("No usable temporary directory"):
            message = f"{error.strerror}: set TMPDIR to a writable directory with free space."
            return _report_error(message, EXIT_OPERATOR)
        if error.errno not in (errno.ENOSPC, errno.EDQUOT):
            raise
        discard_stdout()
        message = f"Cannot write {error.filename or 'the output'}: {error.strerror}."
        return _report_error(message, EXIT_OPERATOR)
    return code


@contextlib.contextmanager
def _temporary_credentials() -> Generator[None]:
    """Remove the credentials that replicas/own_credentials.py puts into the environment within
    this block. If this process runs another command, that command must not inherit them."""
    unset = {"LEFTFOLD_TLS_AUTHORITY", "LEFTFOLD_TOKEN"} - os.environ.keys()
    try:
        yield
    finally:
        for name in unset:
            os.environ.pop(name, None)


def _dispatch(arguments: Sequence[str]) -> int:
    names_command = bool(arguments) and arguments[0] in dict(COMMANDS)
    # A command's own help would inherit the epilogue, so it is set only without a command.
    cli.help_epilogue = None if names_command else EPILOGUE
    if not names_command:
        _add_own_options()
    elif not _runs_here(arguments[0]):
        return _report_error(_linux_message(arguments[0]), EXIT_OPERATOR)
    elif run := cli[arguments[0]].default_command:
        # The summaries in TASKS let `leftfold --help` list the commands without importing them.
        # This command has now been imported, so its own help can show its whole docstring.
        cli[arguments[0]].help = inspect.getdoc(run)
    try:
        tokens = _with_checked_app(with_positionals(cli, arguments))
        is_replaying = names_command and arguments[0] in REPLAYING
        with muted_outlets() if is_replaying else contextlib.nullcontext():
            outcome = cli(tokens, exit_on_error=False, print_error=False)
    except CycloptsError as error:
        return _report_error(_usage_message(error), EXIT_USAGE)
    except SearchFailed as error:
        return _report_error(str(error), EXIT_SEARCH_FAILED)
    except OperatorError as error:
        return _report_error(str(error), EXIT_OPERATOR)
    except KeyboardInterrupt:
        return EXIT_INTERRUPTED
    return outcome if isinstance(outcome, int) else 0


def _report_error(message: str, code: int) -> int:
    """Print the message on stderr, and return the exit code."""
    # systemd's journal takes a prefix such as <3> as the line's priority.
    level = f"<{ERROR}>" if is_journal(sys.stderr) else ""
    with contextlib.suppress(OSError):  # If stderr is unwritable, the exit code must do.
        print(f"{level}leftfold: {several_lines(message)}", file=sys.stderr)
    return code


def _linux_message(command: str) -> str:
    """Say how to run a command that needs Linux from this system."""
    wsl = "in WSL (`wsl --install`) or " if sys.platform == "win32" else ""
    then = "" if command == "dev" else f", then `docker compose exec dev leftfold {command}`"
    return (
        f"`leftfold {command}` needs Linux, as replicas do. Run it {wsl}in a container: in a "
        f"project from `leftfold new`, use `docker compose up`{then}."
    )


def _usage_message(error: CycloptsError) -> str:
    """Cyclopts' message as plain text on one line, with a pointer to the command's help."""
    command = " ".join(("leftfold", *(error.command_chain or ())))
    message = " ".join(str(error).split())
    if isinstance(error, UnusedCliTokensError) and error.unused_tokens:
        message = f"`{command}` takes fewer arguments: {error.unused_tokens[0]!r} is one too many."
    if isinstance(error, MissingArgumentError) and error.argument is not None:
        name = error.argument.name
        message = f"`{command}` needs {'a value for ' if name.startswith('-') else ''}{name}."
    if isinstance(error, UnknownOptionError) and command == "leftfold call":
        message += " If it is an argument of the method, write NAME=VALUE, without dashes."
    if isinstance(error, UnknownOptionError) and command.removeprefix("leftfold ") in TAKING_KEYS:
        message += " If it is a key, write the options first, then `--`, then the rest."
    return f"{message} See `{command} --help`."


if __name__ == "__main__":
    sys.exit(call(sys.argv[1:]))
