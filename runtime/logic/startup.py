"""Starts logic: builds the state machine and its helpers for an application that has been imported.

*Logic* is the process that applies committed log entries to the actors. A *build* is one version of
the app's code. The replica *offers* the build that it was started with, but runs the *active* one,
which the log names.

This module changes nothing that belongs to the whole interpreter, such as signal handlers, logging
or the garbage collector. runtime/supervisor/child_main.py does that.
"""

import socket
from collections.abc import Callable, Collection, Iterable
from functools import partial
from pathlib import Path

import msgspec

from ...actors.limits import Limits
from ...actors.machine.machine import Machine
from ..builds.build_loader import BuildLoader
from ..builds.source_warnings import settings_as_defaults
from ..metrics import recording
from ..metrics.handler_names import handler_names
from ..protocol.build_names import Build
from ..replica import acknowledged
from ..replica.reporting import reporting
from ..replica.running_command import PREPARATION, RunningCommand
from ..replica.wiring import Wiring
from .build_analysis import analyze_app
from .build_changes import BuildChanges
from .build_check import BuildCheck
from .build_objections import LocalFiles
from .digest_child import DigestChild
from .forked_child import ForkedChild
from .preparer import Phase, Preparer
from .process import Logic
from .query_guard import QueryGuard
from .replay_digests import ReplayDigests
from .replay_guard import ReplayGuard
from .snapshot_check import check_release, peek_schema
from .snapshot_child import SnapshotChild
from .snapshots import Snapshots


def start_logic(
    wiring: Wiring,
    loader: BuildLoader,
    position: RunningCommand,
    packets: socket.socket,
    child_for: Callable[[str], ForkedChild],
    *,
    crashed_queries: Collection[str] = (),
    spin_ns: int | None = None,
    on_replay: Callable[[bool], None] = lambda _: None,
) -> Logic:
    """Build logic. `position` is the shared memory in which logic shows what it is running,
    `packets` is the socket to the journal, and `child_for` makes the fork for a named task."""
    config, identity, report = wiring.config, wiring.identity, wiring.report
    app, build = loader.app, Build.read(loader.offered.names)
    limits, seed = Limits(**identity.limits), identity.hash_seed
    figures = wiring.counters.words["times"] if recording.is_recording() else None
    check = BuildCheck(build, Build(), config.accept_build)

    def rebuild(content: Iterable[bytes]) -> Machine:
        # This is None unless leftfold's first release wrote the snapshot, and logged no sources.
        legacy_build = loader.first_record(check.build)
        schema, content = peek_schema(content)
        machine = Machine.restore(
            app if legacy_build is None else loader.load(legacy_build),
            limits,
            seed,
            content,
            position=position.words,
            figures=figures,
            warn=lambda warning: report({"warning": f"Loading a snapshot: {warning}"}),
            load=loader.load,
            is_digested=True,  # The journal has checked the content's digest.
        )
        if not config.accept_build:
            check_release(machine, schema)
        if legacy_build is not None and machine.build is None:
            machine.name_build(legacy_build)
        machine.use_memory_gauge(position.memory_percent)
        return machine

    analyze_app(app)
    _report_on_sources(loader, report)
    phase = Phase.STOPPED if PREPARATION in crashed_queries else Phase.IDLE
    files = LocalFiles(config.directory, Path(config.app_directory))
    preparer = Preparer(loader.offered, position.words, wiring.clock.monotonic_ns, phase, files)
    digests = ReplayDigests(
        acknowledged.Acknowledged.read(config.directory), config.accept_difference
    )
    machine = Machine(app, limits, seed, position=position.words, figures=figures, load=loader.load)
    machine.use_memory_gauge(position.memory_percent)
    return Logic(
        machine,
        BuildChanges(
            loader.offered,
            check,
            preparer,
            position,
            wiring.counters,
            report,
            loader.first_record,
            partial(_report_build, loader, report),
        ),
        ReplayGuard(check, report, digests, loader.changes),
        rebuild,
        _snapshots(wiring, packets, build, child_for),
        DigestChild(child_for("state digest")),
        position,
        wiring.consumers["apply"],
        wiring.consumers["restore"],
        wiring.producers["egress"],
        wiring.producers["applied"],
        wiring.producers["snapshot"],
        wiring.bell,
        wiring.counters,
        report,
        has_peers=bool(config.peer_address),
        spin_ns=spin_ns,
        acknowledged=acknowledged.attach(config.directory),
        query_guard=QueryGuard(position, config.query_budget_ms, frozenset(crashed_queries)),
        on_replay=on_replay,
        clock_ns=wiring.clock.monotonic_ns,
    )


def _snapshots(
    wiring: Wiring, packets: socket.socket, build: Build, child_for: Callable[[str], ForkedChild]
) -> Snapshots:
    regular = SnapshotChild(packets, wiring.identity, build.text, child_for("snapshot"))
    interim = SnapshotChild(packets, wiring.identity, build.text, child_for("snapshot"))
    return Snapshots(regular, interim, wiring.counters, wiring.report)


def _report_build(
    loader: BuildLoader, report: Callable[[dict[str, object]], None], machine: Machine
) -> None:
    """Report the names and ids of the active build's messages and handlers, and any libraries that
    have changed since that build first ran."""
    names = {id: message.__qualname__ for id, message in machine.app.messages.items()}
    report({"messages": names})
    handlers = msgspec.to_builtins(handler_names(machine.app))
    report({"ids": machine.app.ids if machine.state.ids else {}, "handlers": handlers})
    if machine.build is not None and (changes := loader.changes(machine.build)):
        report({"notice": f"Build {machine.build.name} of the app is active. {changes}"})


def _report_on_sources(loader: BuildLoader, report: Callable[[dict[str, object]], None]) -> None:
    if notice := _what_the_log_lacks(loader):
        report({"notice": notice})
    with reporting("The check of the app's sources"):
        for warning in settings_as_defaults(loader.app, loader.code):
            report({"warning": warning})


def _what_the_log_lacks(loader: BuildLoader) -> str:
    """Return a notice about the parts of the offered build that the log cannot keep, or ""."""
    if loader.unkept:
        return (
            f"The log cannot keep the sources of this build of the app: {loader.unkept}. So the next build "
            "needs a clean stop of all replicas first, and can bring no migration."
        )
    if loader.omitted:
        omitted = ", ".join(loader.omitted[:3])
        if len(loader.omitted) > 3:
            omitted += ", …"
        return (
            f"The log has no room for the app's data files {omitted}: a replay reads whichever "
            "files are present at that time."
        )
    return ""
