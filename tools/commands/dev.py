"""`leftfold dev`: run a replica that restarts when its app is saved, and show changed answers.

Each save is first tried on a copy of the state (dev_check.py). If the saved code cannot be imported,
or cannot read the state, the replica keeps running unchanged. Otherwise it restarts, which activates
the saved code and keeps the state. Everything else waits until that code serves: the comparison of
the last commands, and the generated types.

The log runs each command with the code of its time, so correcting an endless loop does not end the
command that is caught in it. The check finds that command, and the next start skips it.

The main loop calls `Session.on_save` for each save, and `Session.poll` in between. A save goes
through three stages, and a further save abandons the check of the one before:

1. `_next_check` is set: a check is trying the saved code, while the old code still serves.
2. `_is_starting` is set: the check has accepted the code, and the replica restarts. The check is
   now `_last_check`.
3. The replica serves, and `_last_check` is asked for its *report*: how the new code would have
   answered the last commands. The check ends once the report is shown.

If the saved code cannot read the state, the user gets an *offer* in place of stage 2: to `reset`
the data, or, if that is enough, to `drop` the values that the code lacks.
"""

import contextlib
import importlib.util
import math
import os
import select
import subprocess
import sys
import time
from collections.abc import Collection
from enum import Enum
from pathlib import Path
from typing import Annotated, Any

from attrs import Factory, define, field
from cyclopts import Parameter
from rich.console import Console

from ...actors.protocol import error_texts
from ...runtime.errors import OperatorError
from ...runtime.fix.config import DEFAULT_FIX_PORT
from ...runtime.missing_packages import how_to_install
from ...runtime.replica.identity import FRESH_NAME, IDENTITY_NAME
from ...runtime.replica.settings_file import SettingsFile
from ...runtime.web.config import DEFAULT_WEB_PORT
from ..history.comparing.answer_difference import contrasted
from ..history.outputs import command_text
from ..replicas.configured_app import default_app
from ..replicas.fork_server import ForkServer
from ..replicas.own_routes import OwnRoutes, own_routes
from ..replicas.status_file import DEFAULT_DIRECTORY
from ..terminal.console import stdout_console
from ..terminal.option_ranges import Port, between
from ..terminal.plurals import counted
from ..terminal.sigterm import sigterm_as_interrupt
from ..terminal.spellings import DIRECTORY_OPTION
from .parts.dev_check import Check, EndlessCommand, check_server, unfinished
from .parts.dev_files import forget_compiled, is_save, set_aside, type_files
from .parts.dev_ports import WantedPort, require_free
from .parts.dev_processes import Processes
from .parts.dev_routes import DevRoutes, routes_for_dev, service_port
from .parts.upgrade_report import print_different_actors, print_effects_on_data

REPLIES_SHOWN_MAX = 40
COMMAND_S_MAX = 3_600
POLL_MS = 50
SILENT_S_MAX = 15
"""After this long, `dev` says what it is waiting for."""


def dev(
    app: str | None = None,
    /,
    *,
    directory: Annotated[Path, DIRECTORY_OPTION] = DEFAULT_DIRECTORY,
    host: str = "127.0.0.1",
    port: Port = 7700,
    web: Port | None = None,
    caller: str | None = None,
    last: Annotated[int, between(1, 100_000)] = 200,
    console_port: Port | None = None,
    no_console: bool = False,
    fresh: bool = False,
    insecure_i_know: Annotated[bool, Parameter(env_var="LEFTFOLD_INSECURE_I_KNOW")] = False,
) -> int:
    """Run a replica that restarts on every save, and show which replies the new code changes.

    Saving a test changes nothing, and an installed package is used from the next save on. Files that
    `leftfold types` wrote are regenerated. The paths under `[routes]` are served on the web port too.

    Parameters
    ----------
    app
        The app as module:attribute; the module must be in the current directory. By default it is
        `app` under `[run]` in leftfold.toml.
    directory
        The replica's data directory; created if it does not exist.
    host
        The address to listen on for clients.
    port
        The port to listen on for clients; 0 picks a free one.
    web
        Also serve the app to browsers on this port. Pages reconnect after each save.
    caller
        With --web: the function, as module:function, that maps a browser's token to a user.
    last
        How many recent commands to rerun after each save, to see which replies change.
    console_port
        The port of the console; 0 picks a free one. Default: 7780 if it is free.
    no_console
        Do not start `leftfold console`. By default, the console opens in a browser.
    fresh
        Start with empty data. The existing data is moved to a numbered sibling directory.
    insecure_i_know
        Let the replica serve everyone who can reach --host, without TLS or a token.
    """
    watch = _watchfiles()
    root, directory = Path.cwd(), directory.resolve()
    file = SettingsFile.find()
    tables = file.tables
    app = app or default_app("dev")
    _check_sources(app, root)
    if web is None and "web" in tables:
        web = tables["web"].get("port", DEFAULT_WEB_PORT)
    if caller and web is None:
        raise OperatorError("--caller is an option of the web server: add --web PORT.")
    routes = routes_for_dev(file, has_web=web is not None)
    ports = {"run": WantedPort(host, port, "--port"), **_server_ports(tables, web, routes)}
    if console_port is not None and not no_console:
        ports["console"] = WantedPort("127.0.0.1", console_port, "--console-port")
    require_free(directory, list(ports.values()))
    console = stdout_console(soft_wrap=True)

    def say(line: str) -> None:
        console.print(line, markup=False)

    def is_watched(change: Enum, path: str) -> bool:
        return is_save(Path(path), root, directory, app, is_new=change.name == "added")

    with sigterm_as_interrupt(), contextlib.ExitStack() as stack:
        # This process holds the browsers' socket, so that it stays open during restarts.
        pages = None if web is None else stack.enter_context(ports["web"].listen())
        processes = Processes(app, directory, host, port, pages, caller, say, "fix" in tables)
        processes.routes = None if routes is None else DevRoutes(routes, say)
        processes.console_port = console_port
        processes.is_insecure = insecure_i_know
        stack.callback(processes.close)
        session = Session(processes, root, last, console)
        stack.callback(session.end_checks)
        # This yields each set of changed files, and an empty set after POLL_MS without a change.
        saves = watch(
            root,
            watch_filter=is_watched,
            raise_interrupt=True,
            yield_on_timeout=True,
            rust_timeout=POLL_MS,
        )
        with contextlib.suppress(KeyboardInterrupt):
            next(saves)  # Starts watching, so that no save is missed from here on.
            session.begin(fresh=fresh)
            if not no_console:
                processes.start_console(opens_browser=True)
            for changes in saves:
                _require_same_folder(root)
                if changes:
                    saved = [Path(path) for _, path in changes]
                    forget_compiled(saved)
                    session.on_save(saved)
                else:
                    session.poll()
    return 0


def _server_ports(
    tables: dict[str, Any], web: int | None, routes: OwnRoutes | None
) -> dict[str, WantedPort]:
    """Return the ports of the web server, the FIX acceptor and the app's own routes, as far as they
    are used. `tables` holds the sections of leftfold.toml."""
    ports: dict[str, WantedPort] = {}
    if web is not None:
        ports["web"] = WantedPort(tables.get("web", {}).get("host", "127.0.0.1"), web, "--web")
    if (fix := tables.get("fix")) is not None:
        address = fix.get("host", "127.0.0.1"), fix.get("port", DEFAULT_FIX_PORT)
        ports["fix"] = WantedPort(*address, "`port` under [fix]")
    if routes is not None and routes.app:
        ports["routes"] = service_port(routes)
    return ports


def _require_same_folder(root: Path) -> None:
    """Raise OperatorError if the project's folder was removed or replaced. The watch does not carry
    over to a new folder of the same name, and that folder may not have all its files yet."""
    with contextlib.suppress(OSError):
        if root.samefile("."):
            return
    raise OperatorError(
        f"{root} was removed or replaced: change to the new folder, and run `leftfold dev` again."
    )


def _typed_line() -> str | None:
    """A line of input, if one is waiting."""
    if not _has_keyboard() or not select.select([sys.stdin], [], [], 0)[0]:
        return None
    return os.read(sys.stdin.fileno(), 1024).decode(errors="replace").strip()


def _has_keyboard() -> bool:
    """Tell whether this process is in the foreground of a terminal. Only then may it read what is
    typed: a background job that reads its terminal is stopped."""
    try:
        return os.tcgetpgrp(sys.stdin.fileno()) == os.getpgrp()
    except OSError, ValueError, AttributeError:
        return False


def _watchfiles() -> Any:
    try:
        from watchfiles import watch
    except ModuleNotFoundError:
        raise OperatorError(
            f"`leftfold dev` needs the package watchfiles: {how_to_install('watchfiles')}."
        ) from None
    return watch


def _check_sources(app: str, root: Path) -> None:
    """Raise OperatorError unless the app's module lies under the watched directory."""
    module = app.partition(":")[0]
    if str(root) not in sys.path:
        sys.path.insert(0, str(root))
    try:
        spec = importlib.util.find_spec(module)
    except ImportError, ValueError:
        spec = None
    if spec is None or not spec.origin:
        raise OperatorError(
            f"There is no module {module} in {root}: change to the directory that holds it."
        )
    if not Path(spec.origin).resolve().is_relative_to(root):
        raise OperatorError(
            f"`leftfold dev` watches {root}, but module {module} is {spec.origin}: change to its "
            "directory, or use `leftfold run`."
        )


@define
class Session:
    """One run of `leftfold dev`."""

    processes: Processes
    root: Path
    """The project's folder, which is watched."""
    last: int
    """How many of the last commands the report compares (--last)."""
    console: Console
    offers_reset: bool = field(default=False, init=False)
    """Whether the user may answer `reset`: the saved code loads, but cannot read the data."""
    offers_drop: bool = field(default=False, init=False)
    """Whether the user may answer `drop`: the saved code is refused only because it would drop
    stored values."""
    _is_dropping: bool = field(default=False, init=False)
    """Whether the user has answered `drop`, and `leftfold upgrade --drop-values` has yet to run."""
    _is_starting: bool = field(default=False, init=False)
    """Whether the replica was restarted, and does not serve yet."""
    _has_started: bool = field(default=False, init=False)
    """Whether this session has started the replica at least once."""
    _has_saved: bool = field(default=False, init=False)
    """Whether there has been a save. The check at the start reports only the effects on the
    data."""
    _skips: list[str] = field(factory=list[str], init=False)
    """The commands that have never ended, as INDEX.ORDINAL. The next restart skips them."""
    _awaited_check: Check | None = field(default=None, init=False)
    """The check whose answer is being waited for."""
    _explain_wait_at_s: float = field(default=0.0, init=False)
    """When to tell the user about that wait, by the monotonic clock; infinity once that is done."""
    _checks: ForkServer = field(
        default=Factory(lambda self: check_server(self.processes.directory), takes_self=True),
        init=False,
    )
    """The process from which each check is forked. It has leftfold imported already."""
    _next_check: Check | None = field(default=None, init=False)
    """The check whose verdict on the saved code is still to come."""
    _last_check: Check | None = field(default=None, init=False)
    """The check that has accepted the running code, and whose report is still to come."""

    def begin(self, *, fresh: bool) -> None:
        """Start the replica. The code may have changed since the last run."""
        self.processes.prepare()
        if fresh:
            self.reset()
        else:
            self._check_saved_code()

    def on_save(self, saved: Collection[Path] = ()) -> None:
        """Restart the replica, unless only the service of [routes] uses these files. If the saved
        code cannot continue the log, say why and leave the replica running.
        """
        if saved and self._restart_routes_alone(saved):
            return
        self._poll_report()
        if self._last_check is not None and self._has_saved:
            self._say("Saved again, so the report on the previous save is skipped.")
        self._end_last_check()
        self._has_saved = True
        self._check_saved_code()

    def _restart_routes_alone(self, saved: Collection[Path]) -> bool:
        """Restart only the service of [routes], if nothing else uses the saved files. Return True
        if the save needs no further action."""
        processes = self.processes
        service = processes.routes
        try:
            file = SettingsFile.find()
            declared = own_routes(file)
        except OperatorError as error:
            if service is None:
                return False  # The check of the saved code reports the error.
            self._say(f"Not reloaded. {error}")
            return True
        served = None if service is None else service.routes
        if declared != served:
            self._say("[routes] has changed. To use it, stop `leftfold dev` and run it again.")
        if service is None or not processes.is_ready:
            return False
        caller = processes.caller or str(file.table("web").get("caller", ""))
        if not service.is_sole_user(saved, self.root, [processes.app, caller]):
            return False
        service.restart()
        return True

    def poll(self) -> None:
        """Move the last save on to its next stage if it is ready, and read the user's answer to an
        offer."""
        self._explain_long_wait()
        if self._next_check is not None:
            self._poll_verdict(self._next_check)
            return
        if self._is_starting and self.processes.is_serving:
            self._is_starting = False
            if self._last_check is not None:
                self._last_check.request_report()
            elif self._has_log():
                self._checks.prepare()  # So that the next save's check starts at once.
            self._write_types()
        self._poll_report()
        self._poll_offer()

    def end_checks(self) -> None:
        """End the checks' processes."""
        self._end_next_check()
        self._end_last_check()
        self._checks.close()

    def _explain_long_wait(self) -> None:
        """Say so when a check takes long. A check cannot tell slow code from an endless loop, so it
        is left to run."""
        check = self._next_check
        if check is None and not self._is_starting:  # A report is only requested after the start.
            check = self._last_check
        if check is not self._awaited_check:
            self._awaited_check = check
            self._explain_wait_at_s = time.monotonic() + SILENT_S_MAX
        elif check is not None and time.monotonic() >= self._explain_wait_at_s:
            self._explain_wait_at_s = math.inf
            if check is self._next_check:
                task = "loading the saved code and the state"
                suspect = "an import, an upcaster or a migration"
            else:
                task = "comparing the last commands"
                suspect = "a handler"
            self._say(f"Still {task}. If {suspect} has an endless loop, correct it and save again.")

    def _poll_offer(self) -> None:
        """Act on an answer to the last offer. A `drop` takes two calls: the first restarts the
        replica, and a later one drops the values, once the replica is ready."""
        answer = _typed_line() if self.offers_reset else None
        if answer == "reset":
            self.reset()
        elif answer == "drop" and self.offers_drop:
            self.drop()
        elif self._is_dropping and self.processes.is_ready:
            self._is_dropping = False
            done = self._run(
                "upgrade", "--now", "--drop-values", f"--dir={self.processes.directory}"
            )
            if done.returncode:
                self._say(done.stderr.decode(errors="replace").strip().removeprefix("leftfold: "))

    def drop(self) -> None:
        """Restart with the saved code. Once it is ready, `poll` lets it drop the values."""
        self.offers_reset = self.offers_drop = False
        self._restart()
        self._is_dropping = True

    def reset(self) -> None:
        """Restart with the saved code and empty data."""
        self.offers_reset = self.offers_drop = False
        self._end_last_check()
        self._skips.clear()
        had_console = self.processes.stop_console()
        self.processes.stop()
        if aside := set_aside(self.processes.directory):
            self._say(f"Starting with empty data. The previous data is in {aside}.")
        self._restart()
        if had_console:
            self.processes.start_console(opens_browser=False)

    def _restart(self) -> None:
        self.processes.stop()
        # A command that was only slow may have been answered since the check.
        skips = unfinished(self.processes.directory, self._skips)
        self._skips = []
        self.processes.start(skips)
        self._is_starting = self._has_started = True

    def _write_types(self) -> None:
        """Regenerate the TypeScript files that `leftfold types` has written in the project."""
        for path, is_bigint in type_files(self.root):
            options = ["--bigint"] if is_bigint else []
            generated = self._run("types", self.processes.app, *options)
            # An unchanged file is left alone, since writing it would make a bundler reload the page.
            if generated.returncode == 0 and generated.stdout != path.read_bytes():
                path.write_bytes(generated.stdout)

    def _has_log(self) -> bool:
        """Tell whether the directory holds a replica that has created its journal. The file
        FRESH_NAME exists until then."""
        directory = self.processes.directory
        return (directory / IDENTITY_NAME).exists() and not (directory / FRESH_NAME).exists()

    def _check_saved_code(self) -> None:
        """Restart if there is no log, and otherwise once the saved code is known to continue it.
        This does not wait for the verdict: the next save must be able to end an endless import."""
        assert self._last_check is None
        self._end_next_check()
        self.offers_reset = self.offers_drop = self._is_dropping = False
        if not self._has_log():
            self._restart()
            return
        app, directory = self.processes.app, self.processes.directory
        try:
            self._next_check = Check(self._checks, app, directory, self.last, self._skips)
        except OperatorError as error:
            self._say(f"Not reloaded. {error}")
            self._keep_running_code()

    def _poll_verdict(self, check: Check) -> None:
        """Act on the check of the saved code, once it has answered: restart with that code if it
        can continue the log, and otherwise keep the running code."""
        if not check.has_answered():
            return
        try:
            refusal = check.refusal()
        except EndlessCommand as endless:
            self._skip(endless.position)
            return
        except OperatorError as error:
            self._say(f"Not reloaded. {error}")
        else:
            if not refusal:
                if self._skips:
                    # There is no report, since its replay would get stuck in these commands.
                    self._end_next_check()
                self._last_check = self._next_check
                self._next_check = None
                self._restart()
                return
            self._offer_remedies(refusal)
        self._keep_running_code()

    def _skip(self, position: str) -> None:
        """Add the endless command at this position to `_skips`, and check the saved code again."""
        if position in self._skips:
            self._say(f"The log cannot be replayed past {position}, even if that is skipped.")
            self._say("To start with empty data, run `leftfold dev --fresh`.")
            self._end_next_check()
            return
        self._say(
            f"The command at {position} has never ended, and the log would run it with the code of "
            "that time. So the next start skips it, and it changes nothing."
        )
        self._skips.append(position)
        self.processes.is_stuck = True
        self._check_saved_code()

    def _keep_running_code(self) -> None:
        """Keep the running code after a failed check. If no replica runs yet, start one anyway: it
        may be able to serve the earlier build of the app that is stored in its log."""
        self._end_next_check()
        if not self._has_started:
            self._restart()

    def _end_next_check(self) -> None:
        if self._next_check is not None:
            self._next_check.close()
            self._next_check = None

    def _offer_remedies(self, refusal: str) -> None:
        """Say why the saved code cannot read the state, and offer `reset` and perhaps `drop`."""
        self.offers_reset = True
        self.offers_drop = error_texts.would_drop_values(refusal)
        how = "type `reset` and Enter" if _has_keyboard() else "run `leftfold dev --fresh`"
        self._say(f"The saved code cannot load the state: {refusal.removesuffix('.')}.")
        if self.offers_drop and _has_keyboard():
            self._say("To drop these values and keep all other data, type `drop` and Enter.")
        self._say(f"Change the code and save again, or {how} to start with empty data.")

    def _poll_report(self) -> None:
        """Show the report of `_last_check` if it has arrived, and then end that check."""
        if self._last_check is None:
            return
        try:
            result = self._last_check.report()
        except OperatorError as error:
            result = {"refused": str(error)}
        if result is None:
            return
        self._end_last_check()
        if failure := result["refused"] or result["not_compared"]:
            self._say(f"warning: The last commands could not be compared. {failure}")
        elif self._has_saved:
            self.show(result)
        else:
            print_effects_on_data(self.console, result)

    def _end_last_check(self) -> None:
        if self._last_check is not None:
            self._last_check.close()
            self._last_check = None

    def _run(self, *arguments: str) -> subprocess.CompletedProcess[bytes]:
        """Run another `leftfold` command in the project's folder, and wait for it."""
        return subprocess.run(
            [sys.executable, "-P", "-m", "leftfold.tools", *arguments],
            cwd=self.root,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            timeout=COMMAND_S_MAX,
            check=False,
        )

    def _say(self, line: str) -> None:
        self.processes.say(line)

    def show(self, result: dict[str, Any]) -> None:
        """Print a check's report, which is an `UpgradeCheck.to_dict()`."""
        print_effects_on_data(self.console, result)
        # "replay" compares the old code, run here, with what clients received. The rest of the
        # report compares the new code with the old.
        replay = result["replay"]
        if replay["different"] or replay["state"]["different_actors"]:
            self.console.print(
                "warning: The old code no longer gives the results that clients received: "
                f"`leftfold upgrade --check {self.processes.app}` lists them. {replay['changes']}".strip()
            )
        if not result["build_has_sources"]:
            self.console.print("Answers are not compared: the log does not have the old sources.")
            return
        self._show_answers(result)
        if result["state"]["different_actors"]:
            print_different_actors(self.console, result)

    def _show_answers(self, result: dict[str, Any]) -> None:
        """Print which of the last commands the new code answers differently."""
        compared = "command" if result["commands"] == 1 else counted(result["commands"], "command")
        count = result["different_answers"]
        if not result["commands"]:
            return
        if not count:
            self.console.print(f"The new code answers the last {compared} as before.")
            return
        self.console.print(f"Of the last {compared}, the new code answers {count} differently:")
        # Not a table: one long reply would widen every row.
        for answer in result["answers"][:REPLIES_SHOWN_MAX]:
            old_answer, new_answer = contrasted(answer["old"], answer["new"])
            self.console.print(
                f"  {answer['index']}.{answer['ordinal']}  {command_text(answer['command'])}\n"
                f"    was       {old_answer}\n"
                f"    would be  {new_answer}"
            )
        if count > REPLIES_SHOWN_MAX:
            self.console.print(f"and {count - REPLIES_SHOWN_MAX} more.")
