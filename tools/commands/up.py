"""`leftfold up`: run a whole cluster on this machine with one command, and show it live.

The view reads the replicas' memory-mapped counters, which costs them nothing. A killed replica is
restarted after a few seconds, so `leftfold kill N` can be repeated at will. Ctrl-C finishes the
accepted commands and stops all replicas. The data is kept, and the next `up` in the same directory
resumes from it.

`up` creates or loads the cluster's `Layout`, which has the replicas' directories and addresses. It
also starts the *sidecars*: the web server and the FIX acceptor, if the project has them.
`ClusterRunner` then starts the replicas, and turns the events that they print into messages.
"""

import contextlib
import json as json_module
import sys
import textwrap
import time
from collections import deque
from pathlib import Path
from typing import Annotated, Any

from attrs import define, field
from rich.console import Group
from rich.live import Live
from rich.table import Table
from rich.text import Text

from ...actors.protocol.plain_text import one_line
from ...runtime.builds.load_app import load_app
from ...runtime.errors import OperatorError
from ...runtime.replica.host_address import address_text
from ...runtime.replica.identity import IDENTITY_NAME
from ...runtime.replica.settings_file import SettingsFile
from ...runtime.supervisor.status_record import read_status
from ..replicas.configured_app import default_app
from ..replicas.event_text import breakpoint_text, messages_of
from ..replicas.fix_sidecar import fix_sidecar
from ..replicas.lasting_path import lasting_path
from ..replicas.local_cluster import (
    CLUSTER_NAME,
    DEFAULT_DIRECTORY,
    ROLES,
    Layout,
    LocalReplica,
    Members,
    consensus_counters,
    leader_of,
    phase_of,
    pids_of,
)
from ..replicas.web_sidecar import has_web_section, reporting_environment, web_sidecar
from ..terminal.background_output import BackgroundOutput
from ..terminal.console import stdout_console
from ..terminal.log_lines import INFO, NOTICE, LogLines, time_text
from ..terminal.option_ranges import ElectionMs, Port, Seconds, between
from ..terminal.periods import parse_forget_after
from ..terminal.plurals import counted
from ..terminal.sigterm import sigterm_as_interrupt
from ..terminal.spellings import DIRECTORY_OPTION

REFRESH_S = 0.25
LINES_SHOWN = 12
STOPPING = "Stopping all replicas, once each has written a snapshot. A second Ctrl-C skips that."
LAST_LINE_BYTES_MAX = 2_000


def up(
    app: str | None = None,
    /,
    *,
    replicas: Annotated[int, between(1, 9)] = 3,
    directory: Annotated[Path, DIRECTORY_OPTION] = DEFAULT_DIRECTORY,
    port: Annotated[int, between(0, 65_435)] = 7700,  # Replicas use the port 100 above.
    resp: Annotated[int, between(0, 65_527)] | None = None,
    web: Port | None = None,
    restart_s: Seconds = 3.0,
    forget_after: str | None = None,
    election_ms: ElectionMs | None = None,
    accept_build: bool = False,
    raft_trace: bool = False,
    json: bool = False,
) -> int:
    """Run a cluster of an app on this machine, in the foreground, until Ctrl-C.

    Replica N listens on 127.0.0.(N+1). Meanwhile try `leftfold kill N`, `leftfold pause N` and
    `leftfold transfer` in another terminal.

    Parameters
    ----------
    app
        The app as module:attribute. The current directory is searched first. By default it is
        `app` under `[run]` in leftfold.toml.
    replicas
        The size of a new cluster. An existing cluster keeps its size.
    directory
        The cluster's data directory; created if it does not exist.
    port
        The port for clients. Each replica uses this port on its own loopback address. Replicas
        reach each other on this port plus 100. With 0, free ports are picked.
    resp
        Also listen for Redis clients: replica 1 on this port of 127.0.0.1, and the others on the
        ports after it. 0 picks free ones.
    web
        Also serve the app to browsers on this port; 0 picks a free one.
    restart_s
        Restart a killed replica after this many seconds.
    forget_after
        Remove deleted and overwritten data from the replicas' files within this period, such as
        14d, as with `leftfold run`.
    election_ms
        The election timeout, as with `leftfold run`. Raise it if the leader keeps changing on a
        busy machine. The replicas remember the value across restarts.
    accept_build
        Replay another build's log entries with the current code. You need this if that build's
        source is not in the log, and no snapshot covers its entries.
    raft_trace
        Have each replica log every Raft step to raft-trace.jsonl in its directory; all timestamps
        come from one clock.
    json
        Print the replicas' status and lifecycle events as JSON lines on stdout.
    """
    app = app or default_app("up")
    load_app(app)
    parse_forget_after(forget_after)
    directory = lasting_path(directory)
    if (directory / CLUSTER_NAME).exists():
        layout = Layout.load(directory)
        running = [str(id) for id, replica in layout.replicas.items() if pids_of(replica)]
        if running:
            raise OperatorError(
                f"The cluster in {directory} is already running, with replica "
                f"{', '.join(running)}: see `leftfold members --dir {directory}`, or stop it "
                "first."
            )
        if layout.app != app:
            raise OperatorError(
                f"{directory} holds a cluster of {layout.app}, not of {app}: name its own app, or "
                "another directory."
            )
    else:
        layout = Layout.bootstrap(directory, app, replicas, port)
    arguments = ("--accept-build",) if accept_build else ()
    if forget_after is not None:
        arguments += ("--forget-after", forget_after)
    if election_ms is not None:
        arguments += ("--election-ms", str(election_ms))
    if raft_trace:
        arguments += ("--raft-trace", "raft-trace.jsonl")
    with (directory / "output.txt").open("ab") as errors, sigterm_as_interrupt():
        members = Members(layout, arguments, errors, resp)
        runner = ClusterRunner(members, restart_s, as_json=json)
        addresses = ",".join(map(address_text, layout.addresses))
        report = runner.on_sidecar_event
        with contextlib.ExitStack() as sidecars:
            if web is not None or has_web_section():
                web_server = web_sidecar(app, addresses, web, report)
                web_server.environment = reporting_environment(layout.servers_directory)
                sidecars.enter_context(web_server)
            if "fix" in SettingsFile.find().tables:
                sidecars.enter_context(
                    fix_sidecar(app, addresses, layout.servers_directory, report)
                )
            return runner.run()


@define(eq=False)
class ClusterRunner:
    """The replicas of a cluster while `up` runs, and the messages shown below them."""

    members: Members
    """The replicas' processes."""
    restart_s: float
    as_json: bool
    output: BackgroundOutput = field(init=False)
    """The output for a program or a log file."""
    lines: deque[str] = field(factory=lambda: deque[str](maxlen=LINES_SHOWN), init=False)
    on_terminal: bool = field(factory=lambda: sys.stdout.isatty(), init=False)
    exited_s: dict[int, float] = field(factory=dict[int, float], init=False)
    """When each killed replica exited."""
    failed: set[int] = field(factory=set[int], init=False)
    """The replicas that have exited by themselves. Unlike killed ones, they are not restarted."""
    began_s: float = field(factory=time.monotonic, init=False)

    def __attrs_post_init__(self) -> None:
        self.output = BackgroundOutput(self._print)

    def run(self) -> int:
        """Run until Ctrl-C, or until no replica is left running."""
        layout = self.members.layout
        console = stdout_console()
        live = None
        if console.is_terminal and not self.as_json:
            live = Live(console=console, auto_refresh=False)
            live.start()
        try:
            for id, replica in layout.replicas.items():
                if (replica.directory / IDENTITY_NAME).exists():
                    self.members.start(id)
                else:
                    self._announce(id, _how_to_replace(layout, replica))
            self._watch(live)
            return 1
        except KeyboardInterrupt:
            self._announce(0, STOPPING)
            self._draw(live)
            codes = self.members.stop()
            self._announce(0, "Stopped.")
            return max((code for code in codes if code > 0), default=0)
        finally:
            self.members.kill()
            self.output.close()
            if live is not None:
                self._draw(live)
                live.stop()

    def _draw(self, live: Live | None) -> None:
        if live is not None:
            live.update(show(self.members.layout, [*self.lines], live.console.width), refresh=True)

    def _watch(self, live: Live | None) -> None:
        """Show the replicas' events and restart killed ones, until all have failed."""
        next_draw_s = 0.0
        while len(self.failed) < len(self.members.members):
            for id, event in self.members.wait(REFRESH_S):
                self._report(id, event)
            now_s = time.monotonic()
            for id, exited_s in [*self.exited_s.items()]:
                if now_s - exited_s >= self.restart_s:
                    del self.exited_s[id]
                    self._announce(id, "is restarting")
                    self.members.start(id)
            if now_s >= next_draw_s:
                next_draw_s = now_s + (REFRESH_S if live is not None else 1.0)
                self._draw(live)
                if self.as_json:
                    self.output.put("state", state(self.members.layout))

    def _report(self, id: int, event: dict[str, Any]) -> None:
        """Announce an event of the replica `id`, and note if that replica has ended."""
        output = self.members.layout.directory / "output.txt"
        match event:
            case {"event": "ended", "code": int(code)}:
                if code < 0:
                    self.exited_s[id] = time.monotonic()
                    self._announce(id, f"was killed by signal {-code}")
                else:
                    self.failed.add(id)
                    reason = self.members.members[id].failure or _last_line(output)
                    self._announce(id, f"exited with code {code}: {reason} (from {output})")
            case {"event": "role", "role": role, "term": term, "leader": leader}:
                if role == "leader":
                    self._announce(id, f"leads term {term}")
                elif leader:
                    self._announce(id, f"follows replica {leader} in term {term}")
                else:
                    self._announce(id, f"is waiting for a leader in term {term}")
            case {"event": "ready", "address": [host, port]}:
                resp = read_status(self.members.layout.replicas[id].directory).get("resp_port")
                redis = f", for Redis clients at 127.0.0.1:{resp}" if resp else ""
                self._announce(id, f"is ready at {host}:{port}{redis}")
            case {"event": "accepted", "first": first, "last": last, "commands": count}:
                self._announce(
                    id,
                    f"refuses or fails {counted(count, 'command')} of entries {first} to {last}, "
                    "as --accept-build allows",
                )
            case {"event": "handler_failed", "handler": handler, "error": error}:
                self._announce(id, f"{handler} failed: {one_line(error)} (traceback in {output})")
            case {"event": "breakpoint"}:
                directory = self.members.layout.replicas[id].directory
                self._announce(id, f"says: {breakpoint_text(event, directory)}")
            case {"event": "overrun", "is_build_change": True}:
                self._announce(id, f"is converting its state for another build (stack in {output})")
            case {"event": "overrun", "budget_ms": budget_ms}:
                self._announce(
                    id, f"has been in one handler for {budget_ms} ms (stack in {output})"
                )
            case {"event": "died", "process": process, "status": status}:
                self._announce(id, f"lost its {process} process (status {status})")
            case {"event": "failed" | "parked" | "output"}:
                pass  # The first two are shown when the replica exits, and output is in the file.
            case _:
                directory = self.members.layout.replicas[id].directory
                for message, level in messages_of(event["event"], event, directory):
                    if level <= NOTICE or event["event"] == "quarantined":
                        self._announce(id, message)

    def on_sidecar_event(self, event: str, fields: dict[str, Any]) -> None:
        """Show a message from a sidecar."""
        self._announce(0, fields["line" if event == "output" else "sentence"])

    def _announce(self, id: int, text: str) -> None:
        """Show a message about the replica `id`, or about the whole cluster if `id` is 0."""
        at_s = time.monotonic() - self.began_s
        prefix = f"replica {id}  " if id else ""
        self.lines.append(f"{at_s:8.2f} s  {prefix}{text}")
        if self.as_json or not self.on_terminal:
            self.output.put("said", {"replica": id, "text": text})

    def _print(self, event: str, fields: dict[str, Any], at_s: float) -> None:
        """Write an event to stdout: as JSON, or as a line with its time."""
        stdout = LogLines.to(sys.stdout)
        if self.as_json:
            record = {"event": event, "time": time_text(at_s), **fields}
            stdout.write_plain(f"{json_module.dumps(record)}\n")
        elif event == "said":
            prefix = f"replica {fields['replica']}  " if fields["replica"] else ""
            stdout.write(f"{prefix}{fields['text']}", INFO, at_s)


def _last_line(output: Path) -> str:
    """The last line that a failed replica wrote, which gives the reason."""
    try:
        with output.open("rb") as file:
            file.seek(max(0, output.stat().st_size - LAST_LINE_BYTES_MAX))
            lines = file.read().decode(errors="replace").splitlines()
    except FileNotFoundError:
        return "the cluster's directory was removed"
    return lines[-1].rpartition("leftfold: ")[2] if lines else "it gave no reason"


def _how_to_replace(layout: Layout, replica: LocalReplica) -> str:
    """Explain why a replica without its directory is not started, and how to replace it.

    Starting it empty would bootstrap a separate cluster, or let it vote twice.
    """
    others = [address for address in layout.addresses if address[0] != replica.host]
    if not others:
        return "has lost its directory, and no other replica has its data: `leftfold restore` makes a new one from a backup"
    host, port = others[0]
    return (
        "has lost its directory, and its votes with it. Bring it back under a new id: `leftfold "
        f"join {host}:{port} --dir {replica.directory} --peer-address {replica.peer_address} "
        f"--port {replica.port} --replace {replica.id}`"
    )


def state(layout: Layout) -> dict[str, Any]:
    """The current state of all replicas, as plain values."""
    counters = {id: consensus_counters(replica) for id, replica in layout.replicas.items()}
    alive = {id: bool(pids_of(replica)) for id, replica in layout.replicas.items()}
    commit = max((values.get("commit_index", 0) for values in counters.values()), default=0)
    return {
        "leader": leader_of(layout),
        "commit": commit,
        "replicas": [
            {
                "id": id,
                "address": f"{layout.replicas[id].host}:{layout.replicas[id].port}",
                "alive": alive[id],
                "phase": phase_of(layout.replicas[id]),
                "role": ROLES[values.get("role", 0)] if alive[id] else "dead",
                "term": values.get("term", 0),
                "commit": values.get("commit_index", 0),
                "applied": values.get("applied_index", 0),
                "lag": commit - values.get("applied_index", 0),
                "commands": values.get("commands", 0),
            }
            for id, values in counters.items()
        ],
    }


def show(layout: Layout, lines: list[str], width: int) -> Group:
    """The current state as a table, with the latest messages below it."""
    table = Table(box=None, pad_edge=False, header_style="bold")
    for heading in ("replica", "address", "role"):
        table.add_column(heading)
    for heading in ("term", "committed", "applied", "lag"):
        table.add_column(heading, justify="right")
    for replica in state(layout)["replicas"]:
        style = ""
        if replica["role"] == "leader":
            style = "bold"
        elif not replica["alive"]:
            style = "dim"
        numbers = (replica["term"], replica["commit"], replica["applied"], replica["lag"])
        table.add_row(
            str(replica["id"]),
            replica["address"],
            replica["role"] if replica["phase"] == "ready" else replica["phase"],
            *(f"{n:,}" for n in numbers),
            style=style,
        )
    title = f"{layout.app} in {layout.directory}; Ctrl-C stops all replicas"
    # Wrapped here, so that a long message pushes out the oldest lines rather than the newest.
    wrapped = [
        row for line in lines for row in textwrap.wrap(line, width, subsequent_indent=" " * 12)
    ]
    return Group(Text(title), table, *map(Text, wrapped[-LINES_SHOWN:]))
