"""`leftfold set`: corrects values in one actor, or in many from a file (tools/corrections/).

A *place* is a field of an actor, or a path into one, such as `items[0].price`. Both routes work out
the changes first, show them, ask for confirmation, and only then apply them. For one actor, the
cluster computes the changes (`PrepareCorrection`), and `Correct` applies them. With --from,
`BulkCorrection` plans the whole file, and `_set_rows` does the rest.
"""

import json as json_module
import sys
from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path
from typing import Annotated

import attrs
from cyclopts import Parameter

from ...actors.errors import Rejected
from ...actors.protocol.plain_text import one_line
from ...actors.system_messages.operator_requests import (
    Attribution,
    CellOutcome,
    ChangeRow,
    Correct,
    PrepareCorrection,
)
from ...actors.system_messages.system_requests import NO_KEY
from ...runtime.client import ClientError
from ...runtime.errors import OperatorError
from ...runtime.streams.recognition import Intent
from ..corrections.bulk import BulkCorrection
from ..corrections.row_files import RowFile
from ..input_files.columns import LastRow, TableOptions
from ..input_files.garbage import collect_rarely
from ..input_files.notation import DateOrder, DecimalSign, Percent
from ..replicas.find_cluster import find_cluster
from ..replicas.operator_client import OperatorClient, attribution, operator_client
from ..terminal.plurals import counted
from ..terminal.spellings import Directory

OUTCOMES = {
    CellOutcome.SET: "to set",
    CellOutcome.ALREADY_SET: "set already",
    CellOutcome.LEFT_ALONE: "left alone, since the field holds neither its default nor the expected value",
    CellOutcome.NO_ACTOR: "left out, since there is no such actor",
}


def set(
    actor: str,
    key: str | None = None,
    /,
    *assignments: Annotated[str, Parameter(name="PLACE=VALUE")],
    reason: str,
    remove: tuple[str, ...] = (),
    from_: Annotated[Path | None, Parameter(name="--from")] = None,
    overwrite: bool = False,
    resume: bool = False,
    as_new: bool = False,
    ignore: tuple[str, ...] = (),
    encoding: str = "utf-8",
    decimal_sign: DecimalSign | None = None,
    date_order: DateOrder | None = None,
    percent: Percent | None = None,
    last_row: LastRow | None = None,
    allow_exponents: bool = False,
    dry_run: bool = False,
    yes: Annotated[bool, Parameter(name=["--yes", "-y"])] = False,
    directory: Directory = None,
    connect: str | None = None,
    json: bool = False,
) -> None:
    """Correct a field of an actor, or a value inside one; with --from, those of many actors.

    `leftfold set Account alice cents=500 --reason "refund 4711"` shows the change and asks first.
    It does nothing if the value changes in the meantime. Types, constraints and unique indexes are
    checked as for a command, but no handler runs, so no event is emitted and no other actor is
    adjusted. It needs an operator's token, and `App(corrections=False)` forbids it.

    Parameters
    ----------
    actor
        The actor's class.
    key
        The actor's key. Write a key of type bytes in hexadecimal.
    assignments
        A field or a part of one, such as `cents`, `items[0].price` or `holds["h1"]`, and its new
        value. Values are JSON as `leftfold state` prints it; a string needs no quotes.
    reason
        The reason for the correction. The log and the audit file keep it, with your login name.
    remove
        Remove this item of a dict or a list. Repeat the option for several items.
    from_
        Read the new values from this JSON or CSV file, such as `leftfold sql` output. The column
        `key` names the actor, and every other column names a PLACE. Normally, only fields that hold
        their default value are changed. For any other field, give its expected current value in
        a column such as `if cents`. Each row is one transaction, and is applied at most once: to
        resume, run the command again. If rows are skipped, the exit code is 1.
    overwrite
        With --from: where there is no `if` column, overwrite any current value.
    resume
        With --from: the file was applied before, from another path: go on where that has ended.
    as_new
        With --from: apply the file from its first row, although its content or its path is known.
    ignore
        With --from: leave out this column. Repeat the option for several columns.
    encoding
        With --from: the file's encoding, such as cp1252 or utf-16.
    decimal_sign
        With --from: the sign before a number's decimals, if a CSV file does not show it.
    date_order
        With --from: whether 02/03/2026 has the day or the month first, if a CSV file does not show it.
    percent
        With --from: whether 5% in a CSV file is the fraction 0.05 or the number 5.
    last_row
        With --from: whether the last row of a CSV file has data, or totals that are left out.
    allow_exponents
        With --from: accept CSV values such as 1E+12, although a spreadsheet may have rounded them.
    dry_run
        With --from: only show what would change.
    yes
        Do not ask for confirmation.
    directory
        The data directory of a replica, or of `leftfold up`. Default: the project's.
    connect
        Connect to the replicas at these addresses instead: HOST:PORT, separated by commas.
    json
        Print one JSON object.
    """
    options = TableOptions(
        encoding, decimal_sign, date_order, allow_exponents, last_row, ignore, percent
    )
    intent = Intent(resume, as_new)
    if from_ is not None:
        if key is not None or remove:
            raise OperatorError(
                "With --from, the file has the keys and values: give only the class."
            )
        why = attribution(f"set {actor}", reason)
        connect = find_cluster(directory, connect).address_list(changes=True)
        collect_rarely()
        with (
            operator_client(connect) as client,
            closing(BulkCorrection(client, actor, RowFile(from_, options))) as bulk,
        ):
            bulk.plan(overwrites=overwrite, intent=intent)
            _set_rows(bulk, why, yes=yes, dry_run=dry_run, json=json)
        return
    if overwrite or dry_run:
        raise OperatorError("--overwrite and --dry-run are options of --from.")
    if options != TableOptions() or intent != Intent():
        raise OperatorError("These options are for a file: name one with --from.")
    if key is None:
        raise OperatorError("Give the actor's key and what to change, or a file with --from.")
    if not assignments and not remove:
        raise OperatorError("Name something to change, as in cents=500 or --remove 'holds[h1]'.")
    why = attribution(f"set {actor}", reason)
    connect = find_cluster(directory, connect).address_list(changes=True)
    with operator_client(connect) as client:
        prepared = client.prepare(PrepareCorrection(actor, key, [*assignments], [*remove]))
        # With --json, the preview goes to stderr, and only if there is a question to answer.
        if not (json and yes):
            lines = [f"{actor} {key}", *map(_line, prepared.rows)]
            print(*map(one_line, lines), sep="\n", file=sys.stderr if json else sys.stdout)
        if not yes:
            _confirm("Make this change?")
        client.ask(NO_KEY, Correct(why, prepared.changes, prepared.key, prepared.type_id))
        # Read the values back, unless an item was removed. A removal shifts the items after it, so
        # the same paths could then lead to other values.
        if not remove:
            _report_replaced(client, PrepareCorrection(actor, key, [*assignments], []))
    changes = [*map(attrs.asdict, prepared.rows)]
    print(json_module.dumps({"actor": actor, "key": key, "changes": changes}) if json else "Set.")


def _set_rows(
    bulk: BulkCorrection, why: Attribution, *, yes: bool, dry_run: bool, json: bool
) -> None:
    """Show what the file's rows would change, ask for confirmation, apply them and report. Raises
    OperatorError if anything was left undone."""
    if not (json and (yes or dry_run)):
        print(
            *map(one_line, _plan_lines(bulk)),
            sep="\n",
            file=sys.stderr if json else sys.stdout,
            flush=True,
        )
    count = bulk.planned[CellOutcome.SET]
    stop_reason = ""
    if not dry_run:
        if count and not yes:
            _confirm(f"Set {counted(count, 'value')}?")
        stop_reason = _apply(bulk, why)
    if json:
        report = {
            "actor": bulk.actor,
            "rows": bulk.rows,
            "rows_done_before": bulk.rows_done_before,
            "planned": {outcome: bulk.planned[outcome] for outcome in CellOutcome},
            "examples": bulk.examples,
            "set": bulk.values_set,
            "failed": bulk.values_failed,
            "failures": bulk.problems,
            "skipped_rows": bulk.skipped.count,
            "skipped_file": bulk.skipped.path and str(bulk.skipped.path),
        }
        print(json_module.dumps(report))
    elif bulk.values_set:
        print(f"Set {counted(bulk.values_set, 'value')}.")
    elif not stop_reason:
        print("Nothing was changed.")
    if dry_run:
        return
    undone = list(_left_undone(bulk, stop_reason))
    if undone:
        raise OperatorError("\n".join(undone))


def _apply(bulk: BulkCorrection, why: Attribution) -> str:
    """Apply the corrections. Return why that stopped early, or "" if it did not."""
    try:
        bulk.apply(why)
    except KeyboardInterrupt:
        return "Interrupted."
    except ClientError as error:
        return f"{str(error).rstrip('.')}."
    return ""


def _left_undone(bulk: BulkCorrection, stop_reason: str) -> Iterator[str]:
    """Yield the lines that say what was not applied. `stop_reason` is why the run ended early,
    if it did."""
    if bulk.values_failed:
        yield f"{counted(bulk.values_failed, 'value')} could not be set."
        yield from bulk.problems
    if bulk.skipped.path:
        yield f"Skipped: {counted(bulk.skipped.count, 'row')}, saved in {bulk.skipped.path}."
    if bulk.rows_skipped_before:
        yield (
            f"Earlier runs have skipped {counted(bulk.rows_skipped_before, 'row')}: see their files "
            f"{bulk.file.path.stem}.skipped*, and `leftfold streams`."
        )
    if stop_reason:
        yield f"{stop_reason} To resume, run the same command again."


def _plan_lines(bulk: BulkCorrection) -> Iterator[str]:
    yield f"{counted(bulk.rows, 'row')} for {bulk.actor} in {bulk.file.path}"
    if bulk.rows and bulk.rows_done_before == bulk.rows:
        yield "This file was applied already. To apply it again, pass --as-new."
    elif bulk.rows_done_before:
        yield f"{counted(bulk.rows_done_before, 'row')} done in earlier runs"
    for outcome, text in OUTCOMES.items():
        if count := bulk.planned[outcome]:
            yield f"{counted(count, 'value')} {text}"
        for example in bulk.examples[outcome]:
            if outcome is CellOutcome.SET:
                yield f"  {example['key']}  {example['place']}: {example['before'] or '(absent)'} -> {example['after']}"
            elif outcome is CellOutcome.LEFT_ALONE:
                yield f"  {example['key']}  {example['place']} stays {example['before'] or 'absent'}"
            elif outcome is CellOutcome.NO_ACTOR:
                yield f"  {example['key']}"
    if bulk.may_lack_zeros:
        yield "If a spreadsheet has removed leading zeros from the keys, use JSON instead."
    if bulk.planned[CellOutcome.LEFT_ALONE] and not bulk.planned[CellOutcome.SET]:
        yield "To replace values other than defaults, add a column `if PLACE`, or pass --overwrite."


def _report_replaced(client: OperatorClient, request: PrepareCorrection) -> None:
    """Warn about each value that no longer is what the correction set. The correction has succeeded
    in any case."""
    with suppress(ClientError, Rejected):
        # Preparing the same correction again changes nothing, and gives the present value as
        # `before` and the wanted one as `after`.
        for row in client.query(NO_KEY, request).rows:
            # If a whole object or list was set, the app's hooks are expected to fill in fields of
            # it, so a difference is no surprise.
            is_compound = (row.after or "").startswith(("{", "["))
            if row.before != row.after and not is_compound:
                warning = (
                    f"leftfold: {row.place} is {row.before or 'absent'} now, not {row.after}: a "
                    "hook has recomputed it, or a later command has changed it."
                )
                print(one_line(warning), file=sys.stderr)


def _line(row: ChangeRow) -> str:
    return f"  {row.place}: {row.before or '(absent)'} -> {row.after or '(removed)'}"


def _confirm(question: str) -> None:
    sys.stdout.flush()
    print(f"{question} [y/N] ", end="", file=sys.stderr, flush=True)
    answer = sys.stdin.readline()
    if answer.strip().lower() not in ("y", "yes"):
        # An empty answer means that stdin has ended, as in a script. Only then is --yes suggested.
        hint = "" if answer else " To confirm, pass --yes."
        raise OperatorError("Nothing was changed." + hint)
