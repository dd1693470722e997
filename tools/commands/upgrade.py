"""`leftfold upgrade`: which build of the app is active, and what a new one would change.

New code takes effect automatically once all voters have been restarted with it
(runtime/consensus/upgrades.py). This command shows the progress, rolls the new build back, and
activates it again. Before a rollout, it checks the new code, Python and libraries against the log.

Before a switch, the replicas *prepare* their state: they convert it for the new build while they go
on serving clients.

A *voter* is a replica with a vote, and it *offers* the build that it was started with. The command
has three routes:

- --check reads a replica's files, and contacts no replica (`_check`).
- --back and --now change the active build (`_switch`), and then print the state of the builds.
- Otherwise it only prints that state, after waiting for a build if --wait is given.

Most functions take a `view`, which is the leader's reply about the cluster. Its main keys are:

    members          the replicas, each with the build that it offers and its preparation
    build, rules     the active build, and its cluster version
    is_switching     whether the leader has yet to apply an entry that may change the build
    refused_build    a build that was refused or aborted
    withdrawn_build  a build that was rolled back
"""

import json as json_module
import sys
import time
from contextlib import redirect_stdout
from pathlib import Path
from typing import Annotated, Any

import msgspec

from ...actors.checks.notices.refusals import listing_mistakes
from ...actors.protocol import error_texts
from ...runtime.errors import OperatorError
from ...runtime.protocol.build_names import Build
from ...runtime.protocol.slots import CONTROL_STATUS, CONTROL_UPGRADE
from ..history.cluster_log import replica_in
from ..history.comparing.upgrade_check import UpgradeCheck, check_upgrade
from ..history.log_reader import open_history
from ..replicas.admin_client import Address
from ..replicas.find_cluster import find_cluster
from ..replicas.find_leader import ask, find_leader, statuses
from ..terminal.option_ranges import between
from ..terminal.progress_bar import progress, waiting
from ..terminal.spellings import Connect, Directory
from .parts.upgrade_report import print_check
from .parts.upgrade_start import check_start
from .parts.upgrade_wait import build_named, wait_for_build
from .schema import DEFAULT_FILE, read_schema
lazy from ..mirror.release_check import mirror_warnings

UNKNOWN = str(Build())
"""What replicas report for a build whose name they do not know."""
COMMIT_TIMEOUT_S = 30.0
POLL_S = 0.1
PREPARE_POLL_MIN_S, PREPARE_POLL_MAX_S = 0.005, 0.5
"""The bounds of the interval at which a preparation is polled. It starts short, since a small state
is ready at once, and grows, since each request is a line in the audit log."""
STALLED_S = 30.0
"""After this long without progress in a preparation, the state is converted while clients wait."""
STAGES = {
    "preparing": "has prepared {}% of its state",
    "ready": "is prepared",
    "failed": "cannot prepare its state",
    "stopped": "has stopped preparing, since the new code hung or crashed",
    "no_memory": "has no memory to prepare its state, and will pause at the switch",
}
"""What is printed about a replica, for each stage of its preparation."""


def upgrade(
    *,
    directory: Directory = None,
    address: Connect = None,
    back: bool = False,
    now: bool = False,
    drop_values: bool = False,
    drop_actors: list[str] | None = None,
    undo_migrations: bool = False,
    check: str | None = None,
    last: Annotated[int, between(0, 1_000_000_000)] = 100_000,
    sample: Annotated[int | None, between(0, 1_000_000_000)] = None,
    allow_differences: bool = False,
    schema: Path | None = None,
    wait: str | None = None,
    timeout: Annotated[float, between(0, 86_400)] = 600,
    json: bool = False,
) -> int:
    """Show which build of the app is active, and which builds the replicas offer.

    With --check, the exit code is 1 if anything breaks or differs. With --wait, it is 1 unless the
    build becomes active.

    Parameters
    ----------
    directory
        The data directory of a replica, or of `leftfold up`. Default: the project's.
    address
        Connect to the replicas at these addresses instead: HOST:PORT, separated by commas.
    back
        Roll back to the previous build. It stays active until another build is rolled out, or you
        undo the rollback with --now. Warnings name the values that this has changed, the access that
        it has widened, and the methods in use that it has removed.
    now
        Activate a build that was rolled back, aborted or refused. All voters must have been started
        with that build.
    drop_values
        With --back or --now: switch builds even if the target build lacks fields or timer methods
        that are in use. Their values and timers are lost.
    drop_actors
        With --back: drop this class, which the previous build lacks. Its actors are deleted, with
        their timers and effects. Repeat the option for each class.
    undo_migrations
        With --now: treat the switch as a rollback, although the voters offer a build from before the
        previous one. This runs the inverse of each migration that the offered build lacks.
    check
        Check this app, given as module:attribute in the current directory. Report whether the
        cluster would accept the release, what data would be dropped, what access would widen, and
        whether a rollback is possible. Run the migrations and backfills on a copy of the state, and
        check the invariants before and after. Then replay recent commands with the new app, and show
        which replies, events, effects, timers and states would differ. Nothing is changed. A bare
        --check uses the `app` setting under `[run]` in leftfold.toml.
    last
        With --check: how many recent commands to replay; 0 checks only what happens to the data.
    sample
        With --check: let each backfill visit only this many of its actors. Default: all.
    allow_differences
        With --check: accept changed replies and states. Use it in CI, so that intended changes
        pass. The check still fails for a refused build, undeclared data loss, a failed backfill or
        a broken invariant. It also fails if an upcaster would run twice, or if a new Python or
        library changes the results.
    schema
        With --check: the file written by `leftfold schema freeze`, which records the order of the
        releases. Default: schema.json, if it exists.
    wait
        Wait until a build is active, and fail if it is refused. Give the build's name, or an app in
        the current directory as module:attribute. Use the same `[app]` settings as the replicas.
        Without a value, the app comes from the `[run]` section of leftfold.toml.
    timeout
        With --wait: give up after this many seconds.
    json
        Print one JSON object.
    """
    if [back, now, check is not None].count(True) > 1:
        raise OperatorError("Give one of --back, --now and --check.")
    if wait is not None and (back or now or check is not None):
        raise OperatorError("--wait only watches: run it apart from --back, --now and --check.")
    if schema is not None and check is None:
        raise OperatorError("--schema is an option of --check.")
    if drop_values and not (back or now):
        raise OperatorError("--drop-values is an option of --back and --now.")
    if drop_actors and not back:
        raise OperatorError("--drop-actors is an option of --back.")
    if undo_migrations and not now:
        raise OperatorError("--undo-migrations is an option of --now. --back always does that.")
    if allow_differences and check is None:
        raise OperatorError("--allow-differences is an option of --check.")
    if sample is not None and check is None:
        raise OperatorError("--sample is an option of --check.")
    if check is not None and address is not None:
        raise OperatorError(
            "--check reads a replica's files, so it cannot use --connect. To check the cluster at "
            f"{address}, run it on one of its machines, with --dir."
        )
    if check is not None:
        result = _check(check, directory, last, sample, schema, json=json)
        passes = result.is_safe if allow_differences else result.passes
        return 0 if passes else 1
    cluster = find_cluster(directory, address)
    failure = "" if wait is None else wait_for_build(cluster, build_named(wait), timeout)
    addresses = cluster.addresses(changes=back or now)
    leader, view = find_leader(addresses)
    has_nothing_to_activate = _all_offer_active_build(view)
    if back or (now and not has_nothing_to_activate):
        operation = "back" if back else "now"
        leader, view = _switch(
            addresses, leader, view, operation, drop_values, drop_actors, undo_migrations
        )
    status = ask(leader, CONTROL_STATUS)
    report = _report(view)
    report["need_earlier_build"] = _need_earlier_build(leader, view)
    report["refusal"] = status.get("build_refusal") or None
    report["dropped"] = status.get("build_dropped") or None
    if back or now:
        report["warnings"] = status["build_warnings"]
    if wait is not None:
        report["is_active"] = not failure
    if json:
        print(json_module.dumps(report))
    elif _is_refusal_settled(view):
        _print(report | {"refusal": None})
    else:
        _print(report)
    if failure:
        raise OperatorError(failure)
    return 0


def _check(
    app: str,
    directory: Path | None,
    last: int,
    sample: int | None,
    schema: Path | None,
    *,
    json: bool,
) -> UpgradeCheck:
    """Check the app against a replica's log, and print the result."""
    replica = replica_in(find_cluster(directory).directory)
    history = open_history(replica)
    if replica != directory and not json:
        print(f"leftfold: checking against the log in {replica}.", file=sys.stderr)
    # The app may print when it is imported.
    with redirect_stdout(sys.stderr), listing_mistakes() as mistakes:
        warnings = check_start(app, history)
        saved = read_schema(schema) if schema else _default_schema(warnings)
        result = check_upgrade(history, app, Path.cwd(), last, None, sample, saved)
        if result.verdict == "accepted" and result.active != result.new:
            warnings += mirror_warnings(history, result.active, app)
    result.warnings += warnings
    result.mistakes = mistakes
    if json:
        print(msgspec.json.encode(result.to_dict() | {"directory": str(replica)}).decode())
    else:
        print_check(result)
    return result


def _default_schema(warnings: list[str]) -> dict[str, Any] | None:
    """Read schema.json, if it exists. A file of that name need not be leftfold's, so an unreadable
    one only adds to `warnings`."""
    try:
        return read_schema(DEFAULT_FILE) if DEFAULT_FILE.exists() else None
    except OperatorError as error:
        warnings.append(str(error))
        return None


# The active build


def _switch(
    addresses: list[Address],
    leader: Address,
    before: dict[str, Any],
    operation: str,
    drop_values: bool,
    drop_actors: list[str] | None = None,
    undo_migrations: bool = False,
) -> tuple[Address, dict[str, Any]]:
    """Activate another build, and return the leader and its view afterwards.

    `operation` is "back" or "now", and `before` is the leader's view before the switch. This waits
    for the preparation, asks the leader to switch, and waits until it has applied that entry. If
    the active build is then still the same, the switch was refused, and OperatorError says why.
    """
    may_drop_data = drop_values or bool(drop_actors)
    leader, view = _prepare(addresses, leader, before, operation, may_drop_data)
    # The build has changed during the preparation. That is a success if it is the one that --now
    # was to activate.
    if _has_other_build(view, before):
        if operation == "now" and _all_offer_active_build(view):
            return find_leader(addresses)
        raise OperatorError(
            f"Build {view['build']} has replaced {before['build']} meanwhile, so this command has "
            "changed nothing. `leftfold upgrade` shows the builds."
        )
    reason = view.get("refusal", "")
    if not reason:  # The preparation has found no obstacle, so ask for the switch.
        consent: dict[str, Any] = {"drop_values": drop_values}
        if drop_actors:
            consent["drop_actors"] = drop_actors
        if undo_migrations:
            consent["undo_migrations"] = True
        index = ask(leader, CONTROL_UPGRADE, operation=operation, **consent)["index"]
        with waiting("converting the state, while clients wait"):
            _wait_until_applied(leader, index)
        _, view = find_leader(addresses)
    if _code_and_data(view) == _code_and_data(before):
        reason = reason or ask(leader, CONTROL_STATUS).get("build_refusal")
        reason = reason or "the replicas' output says why"
        if error_texts.would_drop_values(reason):
            given_options = "".join(f" --drop-actors {name}" for name in drop_actors or ())
            if undo_migrations:
                given_options += " --undo-migrations"
            raise OperatorError(
                f"Build {before['build']} stays active, since the other one would drop stored "
                f"values: {error_texts.values_dropped(reason)}. To drop them, save them with "
                "`leftfold backup`, and run "
                f"`leftfold upgrade --{operation}{given_options} --drop-values`."
            )
        advice = "`leftfold upgrade --check` with its code shows more."
        # The refusal advises edits to the code, but the previous build cannot be edited.
        if operation == "back":
            reason = error_texts.without_advice_to_edit(reason)
            advice = "Otherwise, undo the release with new code that can read what is stored now."
        raise OperatorError(
            f"Build {before['build']} stays active, since the other one cannot load the state: "
            f"{reason.removesuffix('.')}. {advice}"
        )
    return leader, view


def _prepare(
    addresses: list[Address],
    leader: Address,
    before: dict[str, Any],
    operation: str,
    may_drop_data: bool,
) -> tuple[Address, dict[str, Any]]:
    """Wait while the replicas prepare their state. Returns the leader and its view, with a
    `refusal` if the switch would fail.

    The same request starts the preparation and polls it. It changes no data, so it is safe to
    repeat. The wait ends when the preparation is over or has stalled, or if the build changes.
    """
    view = before
    seen = set[tuple[int, int]]()  # Each (replica's id, percentage) that has been reported.
    deadline, poll_s = time.monotonic() + STALLED_S, PREPARE_POLL_MIN_S
    with progress("preparing the state, while clients are served", 100, "percent") as advance:
        while not _has_other_build(view, before) and time.monotonic() < deadline:
            try:
                view = ask(leader, CONTROL_UPGRADE, prepare=operation)
            except OperatorError:
                leader, view = find_leader(addresses)
                if view["term"] == before["term"]:
                    # The leader is the same, so the error was a refusal. The switch will be refused
                    # too, with a reason.
                    break
            if view.get("is_over"):  # The leader says that there is nothing more to wait for.
                break
            # A forecast is the reason for a refusal that the preparation foresees. If the operator
            # lets it drop data, the switch may still succeed.
            if view.get("forecast") and not may_drop_data:
                return leader, view | {"refusal": view["forecast"]}
            percents = {replica["id"]: replica["percent"] for replica in _preparing(view)}
            # A replica has reached a new percentage, so the preparation is not stalled.
            if not seen.issuperset(percents.items()):
                seen.update(percents.items())
                deadline = time.monotonic() + STALLED_S
            advance(percents.get(view["id"], 0))
            time.sleep(poll_s)
            poll_s = min(2 * poll_s, PREPARE_POLL_MAX_S)
    return leader, view


def _has_other_build(view: dict[str, Any], before: dict[str, Any]) -> bool:
    """Tell whether another build has become active since `before`. While a switch is pending, the
    answer is no, since a new leader that is still applying the log may name an earlier build."""
    return _code_and_data(view) != _code_and_data(before) and not view.get("is_switching")


def _code_and_data(view: dict[str, Any]) -> tuple[str, str]:
    """Return the name of the active build, and the name that also covers its data files. The first
    stays the same when only data files change."""
    return view["build"], view.get("build_data", "")


def _preparing(view: dict[str, Any]) -> list[dict[str, Any]]:
    """Return each replica's progress in preparing its state."""
    return [
        {"id": member["id"], **member["preparation"]}
        for member in view["members"]
        if member.get("preparation")
    ]


def _wait_until_applied(leader: Address, index: int) -> None:
    """Wait until the leader has applied the entry. Once the entry is committed there is no
    deadline, since applying it takes longer the larger the state is."""
    deadline = time.monotonic() + COMMIT_TIMEOUT_S
    while (status := ask(leader, CONTROL_STATUS))["applied"] < index:
        if time.monotonic() > deadline and status["log"]["commit"] < index:
            raise OperatorError(
                f"Entry {index}, which changes the build, is not applied yet: a majority must be "
                "running."
            )
        time.sleep(POLL_S)


def _offers(view: dict[str, Any]) -> dict[int, str]:
    """The build that each voter offers; empty for an unreachable one."""
    kinds = ("voter", "leaving")
    voters = [member for member in view["members"] if member["kind"] in kinds]
    return {
        member["id"]: "" if member["offers"] == UNKNOWN else member["offers"] for member in voters
    }


def _all_offer_active_build(view: dict[str, Any]) -> bool:
    return set(_offers(view).values()) == {view["build"]}


def _is_refusal_settled(view: dict[str, Any]) -> bool:
    """Whether all reachable voters have returned from a refused build to the active one. The
    refusal is then no longer worth printing.

    A build keeps its name when only its data files or its cluster version change, so the offers
    cannot show whether the voters have returned from such a build. The result is then False.
    """
    active = view["build"]
    is_other_build = view["refused_build"] != active
    return is_other_build and set(_offers(view).values()) <= {active, ""}


def _need_earlier_build(leader: Address, view: dict[str, Any]) -> list[int]:
    """Return the members whose next start may replay entries of an earlier build.

    Such a member has not applied the upgrade yet, has taken no snapshot since, or does not answer.
    """
    reached = statuses(leader, view)
    independent = {
        id
        for id, (_, status) in reached.items()
        if status["build"] == view["build"] and status.get("needs_earlier_build") is False
    }
    return [member["id"] for member in view["members"] if member["id"] not in independent]


def _report(view: dict[str, Any]) -> dict[str, Any]:
    """Return the fields that the command prints. "next" says what has to happen before another
    build takes effect."""
    offers, preparing = _offers(view), _preparing(view)
    other_offers = set(offers.values()) - {view["build"], ""}
    is_refused = view["refused_build"] in other_offers
    is_rolled_back = not is_refused and view["withdrawn_build"] in other_offers
    step = next_step(
        view["build"],
        offers,
        is_switching=view["is_switching"],
        is_rolled_back=is_rolled_back,
        is_refused=is_refused,
    )
    if failure := view.get("preparation_failure"):
        step = (
            f"The new build cannot read the state: {failure.removesuffix('.')}. Restart the voters "
            "with corrected code. If the data is at fault instead, correct it and run `leftfold "
            "upgrade --now`. `leftfold upgrade --check` with its code shows what to change."
        )
    elif any(replica["stage"] == "stopped" for replica in preparing):
        step = (
            "An upcaster or a hook of the new build hangs or crashes; the replicas' output has its "
            "stack. Restart the voters with other code. If it is only slow, `leftfold upgrade --now` "
            "converts the state while clients wait."
        )
    # At least half as many replicas have failed as there are voters.
    elif 2 * sum(replica["stage"] == "failed" for replica in preparing) >= max(1, len(offers)):
        step = (
            "Followers have met data that the new build cannot read; their output says which. Once "
            "it is corrected, run `leftfold upgrade --now`."
        )
    elif preparing:
        step = (
            "The new build takes effect once the leader and a majority have prepared their state."
        )
    return {
        "build": None if view["build"] == UNKNOWN else view["build"],
        "rules": view["rules"],
        "voters": [{"id": id, "offers": build or None} for id, build in offers.items()],
        "preparing": preparing,
        "next": step,
    }


def next_step(
    active: str,
    offers: dict[int, str],
    *,
    is_switching: bool = False,
    is_rolled_back: bool = False,
    is_refused: bool = False,
) -> str:
    """Describe what has to happen before another build takes effect.

    `offers` has the build that each voter offers, empty for an unreachable one. `is_switching` says
    that the leader has yet to apply an entry that may change the build. `is_rolled_back` and
    `is_refused` say what has become of the other build that is offered; an abort is a refusal.
    """
    others = sorted({build for build in offers.values() if build not in ("", active)})
    if not others:
        return "All reachable voters offer the active build."
    if len(others) > 1:
        return f"The voters offer {len(others)} other builds: start all of them with the same code."
    (new,) = others
    offering = [id for id, build in offers.items() if build == new]
    missing = [id for id in offers if id not in offering]
    if missing and (is_rolled_back or is_refused):
        fate = "is rolled back" if is_rolled_back else "was not activated"
        return (
            f"Build {new} {fate}: restart {_replicas(offering)} with the code of the active "
            "build. To try it again instead, start all voters with it, and run "
            "`leftfold upgrade --now`."
        )
    if missing:
        verb = "is" if len(missing) == 1 else "are"
        return f"Build {new} takes effect once {_replicas(missing)} {verb} started with it too."
    if is_switching:
        return f"Build {new} is being activated: `leftfold status` shows a migration that runs."
    if is_rolled_back:
        return (
            f"Build {new} is rolled back: restart the replicas with the code of the active "
            "build. Otherwise, `leftfold upgrade --now` activates it again."
        )
    if is_refused:
        return (
            f"All voters offer build {new}. Release corrected code, or remove the cause and try "
            "it again with `leftfold upgrade --now`."
        )
    return (
        f"All voters offer build {new}, but it is not active, as after a rollback: "
        "`leftfold upgrade --now` activates it."
    )


def _replicas(ids: list[int]) -> str:
    """Name these replicas in a sentence."""
    *others, last = map(str, ids)
    return f"replicas {', '.join(others)} and {last}" if others else f"replica {last}"


def _print(report: dict[str, Any]) -> None:
    build = report["build"] or "not named in the log yet"
    print(f"active    {build}, cluster version {report['rules']}")
    for voter in report["voters"]:
        print(f"replica {voter['id']} offers {voter['offers'] or 'nothing: it is unreachable'}")
    for replica in report["preparing"]:
        print(f"replica {replica['id']} {STAGES[replica['stage']].format(replica['percent'])}")
    if needing := report["need_earlier_build"]:
        noun = "replicas" if len(needing) > 1 else "replica"
        print(
            "If an earlier build needed other libraries, keep them installed: "
            f"{noun} {', '.join(map(str, needing))} may replay its "
            "entries at the next start."
        )
    else:
        print("No replica needs an earlier build or its libraries to start.")
    if report.get("dropped"):
        print(f"Dropped when this build took over: {report['dropped']}.")
    for warning in report.get("warnings", ()):
        print(f"warning: {warning}")
    if report["refusal"]:
        print(
            "The last build that was tried was not activated: "
            f"{report['refusal'].removesuffix('.')}."
        )
    print(report["next"])
