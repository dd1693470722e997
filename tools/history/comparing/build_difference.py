"""Reports what `leftfold run --accept-build` accepts: the log entries that another build of the app
wrote, and which of them this build answers differently.

If the log stores that build's sources, they replay its entries, and there is nothing to accept. So
this only concerns logs of older releases, and builds whose sources cannot be stored.

The log holds commands and not their answers, so the old answers are known only by replaying the
same entries with the old code. If its sources are available, they are first checked against the
recorded build; then both builds replay the entries, and every answer is compared. Otherwise only
the commands that this build refuses or fails can be listed, and the output says so.
"""

import sys
from collections.abc import Iterator
from pathlib import Path

import msgspec
from attrs import asdict, frozen

from ....actors import App
from ....actors.protocol.slot_layout import EntryKind
from ....runtime.builds.app_build import build_of
from ....runtime.errors import OperatorError
from ....runtime.protocol.build_names import Build
from ....runtime.protocol.snapshot_file import read_header
from ...terminal.progress_bar import progress
from ..builds import Builds, named_builds
from ..log_reader import BUILD_KINDS, History, open_history
from .answer_difference import Answer, Difference, differences, read_answers, unanswered
from .comparison import Side

SHOWN_MAX = 40


@frozen
class ForeignEntries:
    """Entries after the newest snapshot that were all written by one build other than the local
    one."""

    first: int
    last: int
    build: Build
    more: int
    """How many entries from further builds follow; they are not compared."""


def report_differences(
    directory: Path, name: str, app: App, old_sources: Path | None, *, json: bool
) -> None:
    """List which entries of another build would be answered differently now, before a replica
    starts. Do nothing if there are none."""
    if not (directory / "identity.json").exists():
        return
    history = open_history(directory)
    foreign = other_build(history, app, build_of(app, name.partition(":")[0]))
    if foreign is None:
        return
    new = Side("this code", history, name, Path.cwd())
    if old_sources is None:
        _print_differences(foreign, unanswered(_answers(new, foreign)), json, compared=False)
        return
    if not old_sources.is_dir():
        raise OperatorError(f"{old_sources} is not a directory with the sources of an app.")
    old = Side("the old code", history, name, old_sources.resolve())
    _check_build(old, foreign)
    _print_differences(
        foreign, differences(_answers(old, foreign), _answers(new, foreign)), json, compared=True
    )


def other_build(history: History, app: App, local: Build) -> ForeignEntries | None:
    """Find the first entries after the newest snapshot that another build wrote and applied, and
    whose sources the log does not have."""
    builds = Builds(app, activations=named_builds(history))
    newest = max(history.snapshots, default=0)
    writer = Build.read(read_header(history.snapshots[newest].stable_path).build if newest else "")
    # `writer` follows the build that wrote the current entry, and `foreign` is the first such build
    # that is not the local one. An empty `Build` is false, and means that none is known. The range
    # `first` to `last` grows until an entry of a second foreign build is met. From then on, foreign
    # entries are only counted, in `more`.
    first = last = more = 0
    foreign = Build()
    for entry, body in history.entries(newest + 1, history.last):
        recorded = builds.record_at(entry.index)
        if recorded.sources:
            continue
        if entry.kind in BUILD_KINDS:
            writer = writer.followed_by(Build.read(recorded.names or body))
            continue
        runs_handlers = entry.kind in (EntryKind.COMMANDS, EntryKind.TIME)
        if runs_handlers and writer and not writer.is_same_as(local):
            is_first_foreign_build = writer.is_same_as(foreign or writer)
            if is_first_foreign_build and not more:
                first = first or entry.index
                last = entry.index
                foreign = writer
            else:
                more += 1
    return ForeignEntries(first, last, foreign, more) if foreign else None


def _check_build(old: Side, foreign: ForeignEntries) -> None:
    """Raise OperatorError unless the old sources are those of the build that wrote the entries."""
    with old.trace("build") as trace:
        build = Build.read(b"".join(trace.lines()))
    if not build.is_same_as(foreign.build):
        raise OperatorError(
            f"{old.sources} holds build {build} of the app, and entries {foreign.first} to "
            f"{foreign.last} were written under build {foreign.build}: check out the sources that "
            "ran then."
        )


def _answers(side: Side, foreign: ForeignEntries) -> Iterator[Answer]:
    with side.trace("answers", foreign.first, foreign.last) as trace:
        yield from read_answers(trace.lines())


def _print_differences(
    foreign: ForeignEntries, all_differences: Iterator[Difference], json: bool, *, compared: bool
) -> None:
    """Print the first differences, and how many there are."""
    shown: list[Difference] = []
    count = 0
    first, last = foreign.first, foreign.last
    with progress("comparing answers", last - first + 1, "entries") as advance:
        for difference in all_differences:
            count += 1
            if count <= SHOWN_MAX:
                shown.append(difference)
            advance(difference.index - first + 1)
    if json:
        fields = asdict(foreign) | {
            "build": str(foreign.build),
            "compared": compared,
            "commands": count,
        }
        fields |= {"event": "accepted", "shown": [asdict(difference) for difference in shown]}
        print(msgspec.json.encode(fields).decode(), flush=True)
        return
    commands = f"{count or 'no'} command{'' if count == 1 else 's'}"
    what = f"answers {commands} differently" if compared else f"refuses or fails {commands}"
    headline = (
        f"Of entries {first} to {last}, written under build {foreign.build}, this code {what}"
    )
    lines = [
        headline + (":" if count else "."),
        *(difference.summary() for difference in shown),
    ]
    if count > len(shown):
        lines.append(f"  and {count - len(shown)} more.")
    if foreign.more:
        lines.append(f"{foreign.more} later entries, also from other builds, are not compared.")
    if not compared:
        lines.append(
            "The log holds commands, not their answers. To compare every answer, give the old code "
            "with --old-sources DIRECTORY."
        )
    print("\n".join(lines), file=sys.stderr, flush=True)
