"""`leftfold diff`: find the first difference between two replays, by command, actor and field.

    leftfold diff DIR --from 100 --to 200            what changed between two positions of one log
    leftfold diff DIR OTHER                          two directories, each with its own log and app
    leftfold diff DIR --app-b other:app              one log, two apps
    leftfold diff DIR --path-a old/ --path-b new/    one log, two versions of the sources
    leftfold diff DIR --before last                  the state that is kept from before a release, and now
    leftfold diff DIR --release last                 what that release itself has changed, by field

A side without an app or sources is replayed with the builds that its log names (history/builds.py).
Each side is replayed in its own process. Two logs, or two apps, are first compared by their
outputs, from the first command that both can replay. If the outputs differ, the first such command
is shown with both replies and both states; otherwise the final states are compared.

A *side* is a log together with the code that replays it, and `Side.trace` runs an operation of
history/comparing/fold_worker.py for it. Except with --release, the result is a report with these
keys, of which the first three are None unless two replays are compared:

    compared   the range of entries
    log        the first command at which the logs differ, or None
    outputs    the first command that is answered differently, or None
    state      a summary of each side's state under "a" and "b", and the fields that differ

The "difference" in a side's summary is another matter: it says where that side's replay disagrees
with what clients received.

`diff` chooses one of four routes: `_between_positions`, `_since_kept_state` for --before,
`_show_release` for --release, and `_between_replays`. The *kept state* is a snapshot that a replica
saves before a release changes or drops stored values.
"""

import sys
from itertools import zip_longest
from pathlib import Path
from typing import Annotated, Any

import msgspec
from cyclopts import Parameter
from rich.console import Console
from rich.table import Table

from ...actors.protocol.plain_text import json_for_terminals, one_line
from ...runtime.errors import OperatorError
from ..exit_codes import EXIT_OPERATOR
from ..history.cluster_log import choose_replica
from ..history.comparing.comparison import Side, decode, differing_actors
from ..history.comparing.field_alignment import FieldAlignment, Record
from ..history.comparing.release_changes import ReleaseChanges, changes_of_release
from ..history.comparing.state_difference import DIFFERENCES_MAX, StateDifferences
from ..history.decoding import Line
from ..history.fold import check_index
from ..history.kept_state import choose_log
from ..history.log_position import parse_position
from ..history.log_reader import History, open_history
from ..history.outputs import command_text, output_text
from ..terminal.console import stdout_console
from ..terminal.plurals import counted
from ..terminal.progress_bar import progress

EXIT_SAME, EXIT_DIFFERENT = 0, 3
SHOWN_MAX = 40
SHOWN_CHARACTERS = 120

Position = tuple[int, int | None]
"""An entry's index, and the ordinal of a command in it, or None for the whole entry."""


def diff(
    directory: Path | None = None,
    other: Path | None = None,
    /,
    *,
    from_: Annotated[str | None, Parameter(name="--from")] = None,
    to: str | None = None,
    before: str | None = None,
    release: str | None = None,
    app_a: str | None = None,
    app_b: str | None = None,
    path_a: Path | None = None,
    path_b: Path | None = None,
    json: bool = False,
) -> int:
    """Compare two positions in a log, two replicas, or two versions of an app.

    Exit code 0: no difference. 3: they differ.

    Parameters
    ----------
    directory
        The data directory of a replica, or of `leftfold up`; nothing is written to it.
        Default: the project's.
    other
        Another replica's data directory, from the same cluster or a different one.
    from_
        With one directory: the earlier position, INDEX or INDEX.ORDINAL. With two replicas or apps:
        the first INDEX to compare.
    to
        With one directory: the later position; default: the end of its log. With two replicas or
        apps: the last INDEX to compare.
    before
        Compare with the state saved before a release, instead of using --from. Identify the
        release by build, log index or `last`; see `leftfold kept`.
    release
        List, field by field, what the given release changed or dropped when it took effect.
    app_a
        Replay the first side of the comparison with this app, given as module:attribute. Default:
        the build that was active at each entry.
    app_b
        Replay the second side of the comparison with this app.
    path_a
        Replay the first side with the sources in this directory. Default: the sources stored in
        the log, or the current directory if you pass --app-a.
    path_b
        Replay the second side with the sources in this directory.
    json
        Print one JSON object.
    """
    side_options = (other, from_, app_a, app_b, path_a, path_b)
    if release is not None:
        if any((*side_options, to, before)):
            raise OperatorError("--release takes only a directory and --json.")
        return _show_release(changes_of_release(choose_log(directory, release)), as_json=json)
    if before is not None and any(side_options):
        raise OperatorError("--before takes only a directory, --to and --json.")
    # The logs are opened far enough back to include these entries.
    reach = [parse_position(position)[0] for position in (from_, to) if position]
    a, b = _sides(directory, other, app_a, app_b, path_a, path_b, reach)
    if before is not None:
        kept = _side("the kept state", open_history(choose_log(directory, before)), None, None)
        report = _since_kept_state(kept, b, to, json)
    elif other is None and (a.app, a.sources, a.is_from_log) == (b.app, b.sources, b.is_from_log):
        report = _between_positions(a, from_, to, json)
    else:
        report = _between_replays(a, b, from_, to, json)
    _warn_of_differences(report["state"])
    if json:
        sys.stdout.buffer.write(json_for_terminals(msgspec.json.encode(report)) + b"\n")
        sys.stdout.buffer.flush()
    else:
        _print(report)
    is_logged_code = not any((app_a, app_b, path_a, path_b))
    if is_logged_code and any(report["state"][side]["difference"] for side in "ab"):
        return EXIT_OPERATOR  # Neither verdict would be about what clients received.
    same = not (report["log"] or report["outputs"] or report["state"]["different_actors"])
    return EXIT_SAME if same else EXIT_DIFFERENT


def _sides(
    directory: Path | None,
    other: Path | None,
    app_a: str | None,
    app_b: str | None,
    path_a: Path | None,
    path_b: Path | None,
    reach: list[int],
) -> tuple[Side, Side]:
    left = open_history(choose_replica(directory), *reach)
    right = left if other is None else open_history(choose_replica(other), *reach)
    for path in (path_a, path_b):
        if path is not None and not path.is_dir():
            raise OperatorError(f"{path} is not a directory with the sources of an app.")
    return (
        _side("the first side", left, app_a, path_a),
        _side("the second side", right, app_b, path_b),
    )


def _side(label: str, history: History, app: str | None, path: Path | None) -> Side:
    sources = (path or Path.cwd()).resolve()
    is_from_log = app is None and path is None
    return Side(label, history, app or history.identity.app, sources, is_from_log)


def _position_text(position: Position) -> str:
    index, ordinal = position
    return f"{index}" if ordinal is None else f"{index}.{ordinal}"


# Two positions of one log


def _between_positions(
    side: Side, from_: str | None, to: str | None, with_digests: bool
) -> dict[str, Any]:
    """Return the report on what has changed in one log between --from and --to."""
    if from_ is None:
        raise OperatorError(
            "There is nothing to compare with: give --from, a second directory, --app-b "
            "or --path-b."
        )
    earlier = parse_position(from_)
    later = parse_position(to) if to else (side.history.last, None)
    for index, _ in (earlier, later):
        check_index(side.history, index)
    report = _sides_of(side, side) | {"compared": None, "log": None, "outputs": None}
    # The last whole entry that both positions include. A position with an ordinal may end in the
    # middle of its entry, so only the entry before counts.
    since = min(index if ordinal is None else index - 1 for index, ordinal in (earlier, later))
    return report | {"state": _states(side, side, earlier, later, with_digests, since)}


# A release


def _since_kept_state(kept: Side, side: Side, to: str | None, with_digests: bool) -> dict[str, Any]:
    """Return the report on what has changed from the kept state to the position --to of `side`."""
    later = parse_position(to) if to else (side.history.last, None)
    check_index(side.history, later[0])
    report = _sides_of(kept, side) | {"compared": None, "log": None, "outputs": None}
    since = 0  # No entry is known at which both sides are equal, so all actors are compared.
    options = int(with_digests), since
    with (
        kept.trace("state_by_id", *options, kept.history.last) as left,
        side.trace("state_with_records", *options, *later) as right,
    ):
        # Each worker's first line is a summary of its state.
        summaries = {"a": decode(next(left.lines())), "b": decode(next(right.lines()))}
        # The later side then describes its record classes. The release may have changed them, so
        # the fields of the two states are aligned before they are compared.
        records = msgspec.convert(decode(next(right.lines()))["records"], list[Record])
        differences = StateDifferences()
        for pair in FieldAlignment.of(records).differing(differing_actors(left, right)):
            differences.add(*pair)
    return report | {"state": summaries | differences.to_dict()}


def _show_release(release: ReleaseChanges, *, as_json: bool) -> int:
    """Print what a release has changed, and return the exit code."""
    if release.difference:
        print(f"leftfold: {release.difference}", file=sys.stderr)
    if as_json:
        print(json_for_terminals(msgspec.json.encode(release)).decode())
    else:
        _print_release(release)
    if release.difference:
        return EXIT_OPERATOR
    return EXIT_DIFFERENT if release.changes or release.dropped else EXIT_SAME


def _print_release(release: ReleaseChanges) -> None:
    console = stdout_console(soft_wrap=True)
    ran = f", and ran {', '.join(release.migrations)}" if release.migrations else ""
    console.print(f"Build {release.build} took over at entry {release.index}{ran}.")
    for row in release.changes:
        actors = counted(row.actors, "actor")
        if row.field:
            console.print(f"{row.actor}.{row.field}: {row.change} in {actors}")
        else:
            console.print(f"{row.actor}: {actors} {row.change}")
        for example in row.examples:
            before, after = _truncated(example.a, example.b)
            # The example may be about a value inside the row's field.
            path = "" if example.field == row.field else f"{example.field}: "
            console.print(one_line(f"  {example.key}  {path}{before} -> {after}"))
    if not release.changes:
        console.print("It changed no actor.")
    if release.dropped:
        console.print(f"It dropped {'; '.join(release.dropped)}.")
    if release.has_backfill:
        console.print(
            f"It also started a backfill. `leftfold diff --before {release.index}` shows all changes "
            "since then."
        )


# Two replays


def _between_replays(
    a: Side, b: Side, from_: str | None, to: str | None, with_digests: bool
) -> dict[str, Any]:
    """Return the report on two replays. Their states are compared after the first command that is
    answered differently, or at the end if there is none."""
    first = parse_position(from_)[0] if from_ else _first_common_index(a, b)
    last = min(a.history.last, b.history.last)
    if to:
        last = min(last, parse_position(to)[0])
    # Replaying entry `first` needs the state before it. `earliest` is the first entry after which a
    # log can give the state. `check_index` comes first, since its error is more specific.
    for side in (a, b):
        if side.history.earliest is None or side.history.earliest >= first:
            check_index(side.history, max(1, first - 1))
            raise OperatorError(f"{side.label} cannot be replayed from entry {first}.")
    if last < first:
        raise OperatorError(f"There is nothing to compare: no entry from {first} to {last}.")
    log_differs_at, outputs_differ_at = _first_difference(a, b, first, last)
    report: dict[str, Any] = _sides_of(a, b) | {
        "compared": {"from": first, "to": last, "last_a": a.history.last, "last_b": b.history.last},
        "log": None,
        "outputs": None,
    }
    if log_differs_at is not None:
        report["log"] = {"index": log_differs_at} | _differing_command(a, b, log_differs_at)
    position: Position = (last, None)
    if outputs_differ_at is not None:
        report["outputs"], position = _differing_outputs(a, b, outputs_differ_at)
    return report | {"state": _states(a, b, position, position, with_digests)}


def _first_common_index(a: Side, b: Side) -> int:
    """The first entry that both sides can replay."""
    for side in (a, b):
        if side.history.earliest is None:
            check_index(side.history, side.history.first)
    return 1 + max(a.history.earliest or 0, b.history.earliest or 0)


def _first_difference(a: Side, b: Side, first: int, last: int) -> tuple[int | None, int | None]:
    """Return the first entry at which the logs differ, and the first whose outputs differ."""
    log_differs_at: int | None = None
    with (
        a.trace("outputs", first, last) as left,
        b.trace("outputs", first, last) as right,
        progress("comparing", last - first + 1, "entries") as advance,
    ):
        # A mark is the entry's index, a checksum of the entry, and a digest of all outputs so far.
        # The first mark is for the state before `first`.
        for mark_a, mark_b in zip(left.marks(), right.marks(), strict=True):
            index, checksum_a, digest_a = mark_a
            index_b, checksum_b, digest_b = mark_b
            assert index == index_b
            if log_differs_at is None and checksum_a != checksum_b:
                log_differs_at = index
            if digest_a != digest_b:
                if index < first:
                    raise OperatorError(
                        f"The outputs already differ before entry {first}, the first that both "
                        "sides can replay: compare with a directory or a backup that goes back "
                        "further."
                    )
                return log_differs_at, index
            advance(index - first + 1)
    return log_differs_at, None


def _differing_command(a: Side, b: Side, index: int) -> dict[str, Any]:
    """Return the first command of an entry that differs between the logs. All values are None if
    the commands are the same, as when the entries differ only in their times."""
    left, right = a.commands(index), b.commands(index)
    for ordinal in sorted(left.keys() | right.keys()):
        line_a, line_b = left.get(ordinal), right.get(ordinal)
        if _without_outputs(line_a) != _without_outputs(line_b):
            return {
                "ordinal": ordinal,
                "a": _without_outputs(line_a),
                "b": _without_outputs(line_b),
            }
    return {"ordinal": None, "a": None, "b": None}


def _without_outputs(line: Line | None) -> Line | None:
    if line is None:
        return None
    return {name: value for name, value in line.items() if name not in ("outputs", "term")}


def _differing_outputs(a: Side, b: Side, index: int) -> tuple[dict[str, Any], Position]:
    """Return the first command of an entry that is answered differently, with each side's outputs,
    and the position at which to compare the states."""
    left, right = a.commands(index), b.commands(index)
    for ordinal in sorted(left.keys() | right.keys()):
        line_a, line_b = left.get(ordinal), right.get(ordinal)
        outputs_a = None if line_a is None else line_a["outputs"]
        outputs_b = None if line_b is None else line_b["outputs"]
        # Compare the outputs by their bytes, since one side may have renamed a class.
        raw_a, raw_b = (
            [output["raw"] for output in outputs or ()] for outputs in (outputs_a, outputs_b)
        )
        if raw_a != raw_b:
            break
    else:
        raise AssertionError(f"the outputs of entry {index} differ, and none of its commands does")
    command = _without_outputs(line_a or line_b)
    assert command is not None
    # These three kinds are the parts of an entry of commands. Any other line is a whole entry.
    is_whole_entry = command["kind"] not in ("command", "open", "close")
    report = {"index": index, "ordinal": ordinal, "command": command}
    report |= {"a": outputs_a, "b": outputs_b}
    return report, (index, None if is_whole_entry else ordinal)


# The states


def _states(
    a: Side, b: Side, at_a: Position, at_b: Position, with_digests: bool, since: int = 0
) -> dict[str, Any]:
    """Return how side `a` at `at_a` differs from side `b` at `at_b`, as the report's "state".

    `since` is an entry at which both sides are known to be equal, or 0. Only the actors that have
    changed after it need comparing. `with_digests` adds a digest of each state to its summary. Only
    --json asks for that, since a digest has to read every actor.
    """
    # Within a cluster, an actor type keeps its id through a rename. Other clusters assign other ids.
    is_one_cluster = a.history.identity.cluster_id == b.history.identity.cluster_id
    operation = "state_by_id" if is_one_cluster else "state"
    options = int(with_digests), since
    with a.trace(operation, *options, *at_a) as left, b.trace(operation, *options, *at_b) as right:
        left_lines, right_lines = left.lines(), right.lines()
        # Each worker's first line is a summary of its state.
        summaries = {"a": decode(next(left_lines)), "b": decode(next(right_lines))}
        differences = StateDifferences()
        for line_a, line_b in differing_actors(left, right):
            differences.add(line_a, line_b)
    return summaries | differences.to_dict()


def _sides_of(a: Side, b: Side) -> dict[str, Any]:
    """Return the report's keys "a" and "b", which say what log and code each side has."""
    return {
        name: {
            "directory": str(side.history.directory),
            "app": side.app,
            "sources": str(side.sources),
        }
        for name, side in (("a", a), ("b", b))
    }


# Human-readable output


def _warn_of_differences(state: dict[str, Any]) -> None:
    """Say which sides disagree with what clients received, whether or not they agree with each
    other."""
    a, b = state["a"]["difference"], state["b"]["difference"]
    sides = {"both sides": a} if a == b else {"side A": a, "side B": b}
    for label, difference in sides.items():
        if difference:
            print(f"leftfold: on {label}: {difference}", file=sys.stderr)


def _print(report: dict[str, Any]) -> None:
    console = stdout_console(soft_wrap=True)
    compared = report["compared"]
    if compared:
        console.print(f"A  {_describe_side(report['a'])}\nB  {_describe_side(report['b'])}")
        _print_log(console, report)
        outputs = report["outputs"]
        if outputs:
            console.print(
                f"The outputs first differ at {outputs['index']}.{outputs['ordinal']}: "
                f"{command_text(outputs['command'])}"
            )
            for name in ("a", "b"):
                lines: list[Line] = outputs[name] or []
                for output in lines:
                    console.print(f"  {name.upper()}  {output_text(output)}")
        else:
            console.print(f"The outputs are the same from {compared['from']} to {compared['to']}.")
    _print_states(console, report["state"])


def _describe_side(side: dict[str, str]) -> str:
    return f"{side['app']} from {side['sources']}, log of {side['directory']}"


def _print_log(console: Console, report: dict[str, Any]) -> None:
    log, compared = report["log"], report["compared"]
    if log and log["ordinal"] is not None:
        console.print(f"The logs first differ at {log['index']}.{log['ordinal']}:")
        for name in ("a", "b"):
            line = log[name]
            console.print(f"  {name.upper()}  {command_text(line) if line else 'nothing'}")
    elif log:
        console.print(
            f"The logs first differ at {log['index']}, where the entries have different times."
        )
    if compared["last_a"] != compared["last_b"]:
        console.print(
            f"A's log ends with {compared['last_a']}, B's with {compared['last_b']}; "
            f"entries up to {compared['to']} were compared."
        )


def _print_states(console: Console, state: dict[str, Any]) -> None:
    a, b = (_position_text((state[name]["index"], state[name]["ordinal"])) for name in ("a", "b"))
    where = f"at {a}" if a == b else f"from {a} to {b}"
    for old_name, new_name in state["renamed"].items():
        console.print(f"{old_name} was renamed to {new_name}.")
    if not state["different_actors"]:
        console.print(f"No actor differs {where}.")
        return
    count = state["different_actors"]
    console.print(f"{count} actors differ {where}:" if count > 1 else f"One actor differs {where}:")
    print_fields(console, state, f"A, {a}", f"B, {b}")


def print_fields(console: Console, state: dict[str, Any], a: str, b: str) -> None:
    """Print the differing fields from StateDifferences.to_dict(), under the headings `a` and `b`."""
    table = Table(box=None, pad_edge=False, header_style="bold")
    for heading in ("actor", "key", "field", a, b):
        table.add_column(heading, overflow="fold")
    for difference in state["differences"][:SHOWN_MAX]:
        cells = (
            difference["actor"],
            str(difference["key"]),
            difference["field"],
            *_truncated(difference["a"], difference["b"]),
        )
        table.add_row(*cells)
    console.print(table)
    more = len(state["differences"]) - SHOWN_MAX + state["left_out"]
    if more > 0:
        console.print(f"and {more} more fields; --json has the first {DIFFERENCES_MAX}.")


def _truncated(*values: Any) -> list[str]:
    """Return the values as texts. Long texts are cut to the part in which they begin to differ."""
    # "absent" is the report's word for a missing value, so it gets no quotes.
    texts = [value if value == "absent" else repr(value) for value in values]
    first_difference = 0
    for offset, characters in enumerate(zip_longest(*texts)):
        if len(set(characters)) > 1:
            first_difference = offset
            break
    start = 0 if first_difference < SHOWN_CHARACTERS else first_difference - SHOWN_CHARACTERS // 2
    end = start + SHOWN_CHARACTERS
    prefix = "…" if start else ""
    excerpts: list[str] = []
    for text in texts:
        suffix = "…" if len(text) > end else ""
        excerpts.append(f"{prefix}{text[start:end]}{suffix}")
    return excerpts
