"""Finds the *conversions* (upcasters and migrations) that a release would skip, repeat or run out
of order.

A cluster knows an upcaster only by its version, and a migration only by its name. If an author
edits one that has already run, the edit never reaches the stored data. And a cluster that skips a
release runs two releases' conversions at once, upcasters first, which may not be the order that the
author has tested.

The replicated verdict may not depend on source, so it accepts these releases, and `schema check`
and `upgrade --check` report them. Most findings are warnings. A conversion that would certainly run
twice is an error. So is one that would overtake a conversion of an earlier release, which
screening.py refuses too.

A `Step` identifies a conversion, and a `Record` has its name, a hash of its code, and the number of
the release that added it (conversion_history.py). `from_version` is None in both for a migration.
`running` lists the migrations that the release would run. The third argument of an
`Incompatibility` is true for an error, and false for a warning.
"""

from collections.abc import Collection, Iterator
from functools import cache, partial
from itertools import combinations, pairwise

from ...app import App
from ...checks.notices.app_warnings import place_of
from ...plain.migration_order import predecessors
from ...schema.compatibility import Incompatibility
from ...schema.field_compatibility import Schema
from ..inspecting.code_reading import reach_of
from ..judging.migration_rules import dependencies
from .conversion_history import (
    Conversions,
    Record,
    Step,
    conversions_of,
    dated_conversions,
    has_step,
)


def release_findings(old: App, new: App, migrated: list[str]) -> list[Incompatibility]:
    """Return the findings for two builds, once `new` has taken over and run the migrations in
    `migrated`."""
    return [
        *changed_conversions(conversions_of(old), conversions_of(new)),
        *undeclared_order(new, migrated),
        *_missing_migrations(old, new),
        *skipped_migrations(old.shared_schema(), new, migrated),
    ]


def _warning(step: Step, sentence: str) -> Incompatibility:
    return Incompatibility(step.kind, step.id, False, sentence)


def _step_of(app: App, migration: str) -> Step:
    return Step("message", app.migrations[migration].message_id)


# Skipped or repeated


def changed_conversions(old: Conversions, new: Conversions) -> Iterator[Incompatibility]:
    """Yield a finding for each conversion that has already run, and whose code has changed
    since."""
    for step, was in old.items():
        now = new.get(step)
        if now is None or now.code in ("", was.code):
            continue
        if step.from_version is None:
            yield _warning(
                step,
                f"The migration {now.name} has changed, and a cluster that has run it will not run "
                "it again. If it now has another result, add a migration for those clusters.",
            )
        elif was.code:
            # These are the upcasters that the new build has added to the same class.
            later = [
                record
                for new_step, record in new.items()
                if (new_step.kind, new_step.id) == (step.kind, step.id) and new_step not in old
            ]
            yield _changed_upcaster(step, was, now, later)


def _changed_upcaster(step: Step, was: Record, now: Record, later: list[Record]) -> Incompatibility:
    version = step.from_version
    if moved := next((each for each in later if each.code == was.code), None):
        sentence = (
            f"{was.name} has run from version {version}, and would run again from version "
            f"{moved.from_version}, while {now.name} would never run. Give {moved.name} "
            f"from_version={version} again, and put the new upcaster after it."
        )
        return Incompatibility(step.kind, step.id, True, sentence)
    change = "has changed" if now.name == was.name else f"has taken the place of {was.name}"
    return _warning(
        step,
        f"{now.name} {change}, but what is already past version {version} will not be converted "
        f"again. Unless the result is the same, restore {was.name} with the functions and constants "
        "that it uses, raise the version, and put the change in a new upcaster.",
    )


def _missing_migrations(old: App, new: App) -> Iterator[Incompatibility]:
    for name, route in old.migrations.items():
        if route.message_id not in new.messages and name not in new.past_migrations:
            yield _warning(
                _step_of(old, name),
                f"This build lacks the migration {name}, whose work stays. If the build comes from "
                "an older branch, merge the newer code first: a later build that brings the "
                'migration back is refused, or repeats it with after_rollback="run".',
            )


def skipped_migrations(
    old: Schema, app: App, running: Collection[str]
) -> Iterator[Incompatibility]:
    """Yield a warning for each migration that the old build lacks, and that nevertheless does not
    run."""
    for name in app.migrations:
        if name not in running and not has_step(old, _step_of(app, name)):
            yield _warning(
                _step_of(app, name),
                f"The migration {name} returns, and does not run again. If its work was dropped or "
                "has become outdated since, add a migration that catches up.",
            )


def rerun_migrations(
    ids: Collection[str], app: App, running: Collection[str]
) -> Iterator[Incompatibility]:
    """Yield a warning for each migration that runs although the log already knows its name."""
    for name in running:
        if name in ids:
            yield _warning(
                _step_of(app, name),
                f"The migration {name} returns, and runs a second time. If its work is still in "
                'place, write @migration(after_rollback="skip").',
            )


# Order


def undeclared_order(app: App, running: list[str]) -> Iterator[Incompatibility]:
    """Yield a warning for each two consecutive migrations whose order follows neither from `after=`
    nor from their positions in one file."""
    declared = predecessors(app.migrations)
    for first, second in pairwise(running):
        first_source, second_source = (
            place_of(app.migrations[name].method.function) for name in (first, second)
        )
        if first in declared[second]:
            continue
        if first_source.file == second_source.file and first_source.line <= second_source.line:
            continue
        yield _warning(
            _step_of(app, second),
            f"The migration {first} runs before {second} only because of how they are listed or "
            f'imported. Declare their order: write @migration(after="{first}") on {second}, or '
            "the reverse.",
        )


def reordered_conversions(
    saved: Schema | None, active: Schema, app: App, running: Collection[str]
) -> Iterator[Incompatibility]:
    """Yield the conversions of one actor class that would run in an unexpected order.

    The order on a cluster with the `active` build is compared with that on a cluster that has taken
    each `saved` release in turn. The App has the ids of `active`.
    """
    dated = dated_conversions(saved, app.numbered(saved.get("ids", {})) if saved else app)
    by_name = {record.name: record for record in dated.values()}
    records = {step: by_name[record.name] for step, record in conversions_of(app).items()}
    # `due` has the conversions that this release runs, in order: the new upcasters of actor classes
    # that the cluster already has, and then the migrations. `done` has those that the cluster is
    # past. So in each pair below, `first` runs before `second`.
    due = [step for step in records if step.kind == "actor" and not has_step(active, step)]
    due = [step for step in due if str(step.id) in active["actors"]]
    due += (_step_of(app, name) for name in running)
    done = [step for step in records if has_step(active, step) and step not in due]
    actor_types_of = cache(partial(_classes_of, app))
    predecessors_of = predecessors(app.migrations)
    for first, second in combinations([*done, *due], 2):
        if second not in due:
            continue
        ahead, behind = records[first], records[second]
        if behind.name in predecessors_of.get(ahead.name, ()):
            yield _warning(
                second,
                f"{ahead.name} is to run after {behind.name}, but has already run without it. If it "
                "needs that result, add a migration that catches up.",
            )
            continue
        sentence = _overtaking(ahead, behind, first in due)
        # The order matters only if the two conversions touch the same actors.
        if sentence and actor_types_of(first) & actor_types_of(second):
            skips_a_release = first in due and ahead.release > behind.release
            yield Incompatibility(second.kind, second.id, skips_a_release, sentence)


def overtaken_migrations(saved: Schema, app: App) -> Iterator[Incompatibility]:
    """Yield a warning for each new conversion that would run ahead of earlier migrations of the
    same actors, on a cluster that has skipped their release. There is none if such a cluster would
    refuse the build anyway."""
    steps = dated_conversions(saved, app)
    added = [step for step in steps if not has_step(saved, step)]
    # A cluster refuses the build unless it has run the `required` migrations. So a cluster that
    # accepts the build has `reached` the latest of their releases, and can have skipped only the
    # migrations of later ones.
    required = set(app.past_migrations)
    for step in (each for each in added if each.kind == "actor"):
        versions = app.actor_types[step.id].versions
        required.update(name for _, name in dependencies(versions, step.from_version or 0))
    reached = max((each.release for each in steps.values() if each.name in required), default=-1)
    skippable = [
        step
        for step, record in steps.items()
        if step.from_version is None and step not in added and record.release > reached
    ]
    order, classes = list(steps), cache(partial(_classes_of, app))
    for step in added:
        behind = (each for each in skippable if order.index(each) > order.index(step))
        if overtaken := [steps[each] for each in behind if classes(each) & classes(step)]:
            # Name the migration of the latest release, and of several the one that runs last.
            last = max(reversed(overtaken), key=lambda record: record.release).name
            yield _warning(
                step,
                f"A cluster that has skipped the release of {last} would run {steps[step].name} "
                f'before it. To keep their order, give {steps[step].name} after="{last}".',
            )


def _classes_of(app: App, step: Step) -> set[int]:
    """Return the actor types that a conversion may read or write."""
    if step.from_version is not None:
        return {step.id} if step.kind == "actor" else set()
    named, _ = reach_of(app, app.commands[step.id])
    return {id for id, actor in app.actor_types.items() if named & {*actor.cls.__mro__}}


def _overtaking(ahead: Record, behind: Record, is_at_once: bool) -> str:
    """Return a warning if other clusters may have run `behind` before `ahead`, or else "".
    `is_at_once` says that both run in this release."""
    if behind.from_version is not None and ahead.from_version is not None:
        return ""  # Both are upcasters, so their versions fix their order.
    if ahead.release > behind.release:
        origin = "which comes from an earlier release"
    elif ahead.release == behind.release and ahead.branch != behind.branch:
        origin = "which comes from another branch"
    elif is_at_once and ahead.from_version is not None and ahead.release == behind.release == 0:
        origin = "and no saved schema says whether they come from one release"
    else:
        return ""
    if is_at_once:
        remedy = "activate the releases one by one"
        if ahead.from_version is None:
            remedy += ", or declare it with `after=`"
    else:
        remedy = "add a migration that corrects the values"
    if is_at_once and ahead.release > behind.release:
        return f"{ahead.name} would run before {behind.name}, {origin}: {remedy}."
    return (
        f"{ahead.name} {'would run' if is_at_once else 'has run'} before {behind.name}, {origin}. "
        f"Other clusters may have run them in the opposite order. If that order matters, {remedy}."
    )
