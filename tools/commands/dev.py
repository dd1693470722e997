"""`leftfold dev`: run a replica that restarts when its app is saved, and show changed answers.

On each save the log's last commands are replayed twice, with the active code and with the saved
code, and `leftfold upgrade --check` compares them; its warnings are shown too. Then the replica restarts,
which activates the saved code and keeps the state. If the saved code cannot be imported, or cannot
read the state, the replica keeps running unchanged.

The sources are the Python files under the current directory; packages that are installed elsewhere
are not watched.
"""

import importlib.util
import json as json_module
import os
import subprocess
import sys
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Annotated, Any

from attrs import define, field
from cyclopts import Parameter
from rich.console import Console

from ...runtime.errors import OperatorError
from ...runtime.replica.settings_file import SettingsFile
from ...runtime.web.config import DEFAULT_WEB_PORT
from ..history.answer_difference import outputs_text
from ..history.log_reader import open_history
from ..history.outputs import command_text
from ..replicas.replica_tokens import environment_without_token
from ..replicas.sidecar import Sidecar
from ..replicas.status_file import DEFAULT_DIRECTORY
from ..terminal.console import stdout_console
from ..terminal.option_ranges import Port, between
from ..terminal.plurals import counted
from ..terminal.sigterm import sigterm_as_interrupt
from .upgrade import print_different_actors, print_effects_on_data

IGNORED = (".git", ".venv", "venv", "node_modules", "__pycache__", "build", "dist")
REPLIES_SHOWN_MAX = 40
REPLAY_S_MAX = 3_600


def dev(
    app: str | None = None,
    /,
    *,
    directory: Annotated[Path, Parameter(name=["--dir", "-d"])] = DEFAULT_DIRECTORY,
    host: str = "127.0.0.1",
    port: Port = 7700,
    web: Port | None = None,
    caller: str | None = None,
    last: Annotated[int, between(1, 100_000)] = 200,
    no_console: bool = False,
) -> int:
    """Run a replica that restarts on every save, and show which replies the new code changes.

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
        How many recent commands to compare.
    no_console
        Do not start `leftfold console`, or open it in a browser.
    """
    watch = _watchfiles()
    root = Path.cwd()
    tables = SettingsFile.find().tables
    app = app or _configured_app(tables.get("run", {}))
    _check_sources(app, root)
    options = ["--host", host, "--port", str(port)]
    if web is None and "web" in tables:
        web = tables["web"].get("port", DEFAULT_WEB_PORT)
    options += [] if web is None else ["--web", str(web)]
    if caller and web is None:
        raise OperatorError("--caller is an option of the web server: add --web PORT.")
    options += ["--caller", caller] if caller else []
    session = Session(app, directory.resolve(), root, options, last)
    console = Sidecar(["console", str(session.directory), "--open"], session.on_console_event)
    with sigterm_as_interrupt():
        try:
            session.start()
            if not no_console:
                console.start()
            for changes in watch(root, watch_filter=session.is_source, raise_interrupt=True):
                forget_compiled(Path(path) for _, path in changes)
                session.on_save()
        except KeyboardInterrupt:
            return 0
        finally:
            console.stop()
            session.stop()
    return 0


def _configured_app(run_table: Mapping[str, Any]) -> str:
    app = run_table.get("app")
    if not isinstance(app, str):
        raise OperatorError(
            "Name the app, as in `leftfold dev shop:app`, or set `app` under [run] in "
            "leftfold.toml. `leftfold new NAME` creates a project."
        )
    return app


def _watchfiles() -> Any:
    try:
        from watchfiles import watch
    except ModuleNotFoundError:
        raise OperatorError(
            "`leftfold dev` needs the package watchfiles: pip install watchfiles."
        ) from None
    return watch


def _check_sources(app: str, root: Path) -> None:
    """Raise OperatorError unless the app's module lies under the watched directory."""
    module = app.partition(":")[0]
    if str(root) not in sys.path:
        sys.path.insert(0, str(root))
    try:
        spec = importlib.util.find_spec(module)
    except (ImportError, ValueError):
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

    app: str
    directory: Path
    root: Path
    address: list[str]
    last: int
    replica: subprocess.Popen[bytes] | None = field(default=None, init=False)
    console: Console = field(factory=lambda: stdout_console(soft_wrap=True), init=False)

    def on_save(self) -> None:
        """Compare the answers, and restart the replica. If the saved code cannot continue the
        log, say why and leave the replica running.
        """
        if self.has_log():
            result = self.check()
            if result is None:
                return
            self.show(result)
        self.stop()
        self.start()

    def on_console_event(self, event: str, fields: dict[str, Any]) -> None:
        """Print the console's address and errors. The page shows the indexing progress."""
        if event == "ready":
            self.console.print(f"Console on {fields['url']}", markup=False)
        elif event == "output":
            self.console.print(f"Console: {fields['line']}", markup=False)

    def is_source(self, change: object, path: str) -> bool:
        """Whether a changed file is one of the app's sources."""
        del change
        parts = Path(path).relative_to(self.root).parts
        return path.endswith(".py") and not any(_is_ignored(part) for part in parts)

    def has_log(self) -> bool:
        """Whether there are commands to compare."""
        try:
            return open_history(self.directory).last > 0
        except OperatorError:
            return False

    def check(self) -> dict[str, Any] | None:
        """The result of `leftfold upgrade --check` for the saved code. If that code cannot continue
        the log, prints the reason and returns None.
        """
        command = (sys.executable, "-P", "-m", "leftfold.tools", "upgrade", "--json")
        process = subprocess.run(
            [*command, "--check", self.app, f"--dir={self.directory}", f"--last={self.last}"],
            cwd=self.root,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            timeout=REPLAY_S_MAX,
            check=False,
        )
        result: dict[str, Any] = json_module.loads(process.stdout or b"{}")
        reason = result.get("refused")
        if not result:
            reason = process.stderr.decode(errors="replace").strip().removeprefix("leftfold: ")
        if reason:
            self.console.print(f"The saved code cannot continue the log: {reason}", markup=False)
            return None
        return result

    def show(self, result: dict[str, Any]) -> None:
        """Print what the check has found."""
        print_effects_on_data(self.console, result)
        replay = result["replay"]
        if replay["different"] or replay["state"]["different_actors"]:
            self.console.print(
                "warning: The old code no longer gives the results that clients received: "
                f"`leftfold upgrade --check {self.app}` lists them. {replay['changes']}".strip()
            )
        if not result["build_has_sources"]:
            self.console.print("Answers are not compared: the log does not have the old sources.")
            return
        self._show_answers(result)
        if result["state"]["different_actors"]:
            print_different_actors(self.console, result)

    def _show_answers(self, result: dict[str, Any]) -> None:
        compared, count = counted(result["commands"], "command"), result["different_answers"]
        if not count:
            self.console.print(f"The new code answers the last {compared} as before.")
            return
        self.console.print(f"Of the last {compared}, the new code answers {count} differently:")
        # Not a table: one long reply would widen every row.
        for answer in result["answers"][:REPLIES_SHOWN_MAX]:
            self.console.print(
                f"  {answer['index']}.{answer['ordinal']}  {command_text(answer['command'])}\n"
                f"    was       {outputs_text(answer['old'])}\n"
                f"    would be  {outputs_text(answer['new'])}"
            )
        if count > REPLIES_SHOWN_MAX:
            self.console.print(f"and {count - REPLIES_SHOWN_MAX} more.")

    def start(self) -> None:
        """Start the replica in its own process group, so that Ctrl-C reaches only dev. If
        the log does not have the old sources, the saved code replays all of it."""
        self.replica = subprocess.Popen(
            [
                *(sys.executable, "-P", "-m", "leftfold.tools", "run", self.app),
                *("--dir", str(self.directory), *self.address),
                *("--accept-build", "--unlisted", f"--end-with={os.getpid()}"),
            ],
            cwd=self.root,
            env=environment_without_token(),
            stdin=subprocess.DEVNULL,
            process_group=0,
        )

    def stop(self) -> None:
        """Stop the replica with SIGTERM, and wait until it exits."""
        if self.replica is not None:
            if self.replica.poll() is None:
                self.replica.terminate()
            self.replica.wait()
            self.replica = None


def _is_ignored(name: str) -> bool:
    return name in IGNORED or (name.startswith(".") and name not in (".", ".."))


def forget_compiled(sources: Iterable[Path]) -> None:
    """Remove the compiled file of each source: Python considers it up to date if a source is saved
    twice within a second.
    """
    for source in sources:
        Path(importlib.util.cache_from_source(source)).unlink(missing_ok=True)
