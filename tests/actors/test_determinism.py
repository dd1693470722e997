"""The state depends only on the log and the snapshot, not on the process, its hash seed or its
clock."""

import ast
import os
import subprocess
import sys
from pathlib import Path

import pytest
import sample_bank

import leftfold.actors

BANNED = {
    "asyncio", "datetime", "io", "locale", "logging", "multiprocessing", "os", "pathlib", "random",
    "secrets", "selectors", "signal", "socket", "subprocess", "tempfile", "threading", "time",
    "weakref",
}  # fmt: skip
# Exceptions, with their reasons.
ALLOWED = {  # Random is seeded from the position.
    ("actors/context.py", "random"),
    # It answers their functions from the log.
    *(("determinism/logged_sources.py", name) for name in ("datetime", "random", "signal", "time")),
    ("transaction/set_pop.py", "weakref"),  # Only to free a cache, which changes no result.
    ("reading/app_code.py", "weakref"),  # Likewise.
    ("hashing/cached_results.py", "weakref"),  # Likewise.
    ("fields/collection_hints.py", "weakref"),  # Only to free a factory that nothing holds.
    ("reading/references.py", "random"),  # Only to recognize an app's own generator.
    ("mistakes/shared_objects.py", "random"),
    ("cache/execution.py", "random"),
    ("game/__init__.py", "random"),
    ("replay_only/context.py", "datetime"),
    ("replay_only/context.py", "random"),
    ("replay_only/nested_values.py", "datetime"),  # Only as field types.
    ("actors/testing.py", "datetime"),
    ("indexes/sortable.py", "datetime"),  # Likewise.
    ("fields/models.py", "datetime"),  # Likewise.
    ("requests/cell_values.py", "datetime"),  # Likewise.
    ("declared/conversion.py", "datetime"),  # Likewise.
    ("inspecting/upcaster_trials.py", "datetime"),  # Likewise.
    ("judging/type_changes.py", "datetime"),  # Likewise.
    ("frozen/meanings.py", "datetime"),  # Likewise.
    ("reading/fixed_values.py", "datetime"),  # Likewise.
    # Only as values, which come from log time or from fields.
    ("actors/context.py", "datetime"),
    ("actors/migration.py", "datetime"),
    ("codec/datetimes.py", "datetime"),
    ("codec/member_order.py", "datetime"),
    ("codec/shown_values.py", "datetime"),
    ("storable/leaves.py", "datetime"),
    ("storable/leaves.py", "pathlib"),  # Only PurePosixPath, which touches no file.
    ("converting/former_state.py", "datetime"),
    ("simulation/written_times.py", "datetime"),
    ("box_office/__init__.py", "datetime"),
    ("cards/__init__.py", "datetime"),
    ("fix/closing.py", "datetime"),
    ("fix/hours.py", "datetime"),
    ("fix/messages.py", "datetime"),
    ("fix/outbox.py", "datetime"),
    ("fix/records.py", "datetime"),
    ("fix/session.py", "datetime"),
    ("fix/values.py", "datetime"),
    ("fx/__init__.py", "datetime"),
    ("fx/messages.py", "datetime"),
    ("fx/terms.py", "datetime"),
    ("clock/instants.py", "datetime"),
    ("clock/schedules.py", "datetime"),
    ("clock/zones.py", "datetime"),
    ("clock/zones.py", "io"),  # Only for bytes in memory.
    ("codec/field_types.py", "datetime"),
    ("codec/integers.py", "datetime"),
    ("codec/set_order.py", "datetime"),
    ("codec/unions.py", "datetime"),
    ("fields/annotations.py", "datetime"),
    ("fields/collection_hints.py", "datetime"),
    ("fields/text_keys.py", "datetime"),
    ("fields/required_fields.py", "datetime"),
    ("determinism/secure_random.py", "random"),  # Only the base class, with a replicated key.
    # It recognizes these modules' objects among an upcaster's variables.
    ("inspecting/upcaster_state.py", "io"),
    ("inspecting/upcaster_state.py", "random"),
    # It intercepts these modules' functions in handlers.
    *(
        ("determinism/handler_calls.py", name)
        for name in ("datetime", "os", "random", "threading", "time", "weakref")
    ),
    # They generate and print values, from a seed.
    *(
        (f"simulation/{name}.py", "datetime")
        for name in ("arguments", "beginnings", "edges", "generation", "pauses", "source", "values")
    ),
    *(
        (f"simulation/{name}.py", "random")
        for name in ("arguments", "generation", "guidance", "landmarks", "pauses", "values", "walk")
    ),
    *((f"simulation/{name}.py", "random") for name in ("lateness", "openings")),
    # They find times and durations in the state and in the app's code, and wait for them.
    *((f"simulation/{name}.py", "datetime") for name in ("app_code", "run", "steps", "survey")),
    # A timer's delay is a timedelta.
    ("simulation/scenario.py", "datetime"),
    # They compare stored values of these types.
    ("indexes/criteria.py", "datetime"),
    ("indexes/domains.py", "datetime"),
    ("inspecting/upcaster_comparisons.py", "datetime"),
    ("judging/value_changes.py", "datetime"),
    ("converting/differences.py", "datetime"),
    ("fields/validators.py", "datetime"),
    # They read the recorded zone files from bytes in memory.
    ("protocol/zone_files.py", "io"),
    ("determinism/logged_zones.py", "io"),
    # They store these modules' objects, or recognize their classes.
    ("naming/names.py", "random"),
    *((f"storable/{name}.py", "random") for name in ("stand_ins", "stored_random")),
    ("tracking/undeclared_shapes.py", "random"),
    ("storable/leaves.py", "logging"),
    ("converting/plain_fields.py", "datetime"),
    ("storable/stored_locks.py", "threading"),
    ("module_watch/walk.py", "threading"),
    # They cache facts about classes and builds, which never change.
    ("storable/kinds.py", "weakref"),
    ("naming/names.py", "weakref"),
    # It remembers the order of a local set, without keeping that set alive.
    ("codec/local_sets.py", "weakref"),
    # A `Folded` that recovers discards what its replay prints.
    ("machine/interruptions.py", "io"),
    # They cache what warnings and reports say about a build, which is not replicated.
    ("access/function_source.py", "weakref"),
    ("predicting/declared_access.py", "weakref"),
}


def digests_in_subprocess(hash_seed: str, log_seed: int) -> str:
    environment = {**os.environ, "PYTHONHASHSEED": hash_seed}
    command = [sys.executable, sample_bank.__file__, str(log_seed)]
    result = subprocess.run(command, env=environment, capture_output=True, text=True, check=True)
    return result.stdout


@pytest.mark.campaign
@pytest.mark.later_cases_long
@pytest.mark.parametrize("log_seed", [1, 2])
def test_the_same_log_gives_the_same_digests_under_other_hash_seeds(log_seed: int) -> None:
    digests = {digests_in_subprocess(hash_seed, log_seed) for hash_seed in ("0", "1", "random")}

    assert len(digests) == 1 and int(digests.pop().split()[2]) > 0


def imports_of(path: Path) -> set[str]:
    modules: set[str] = set()
    for node in ast.walk(ast.parse(path.read_text())):
        if isinstance(node, ast.Import):
            modules |= {alias.name.split(".")[0] for alias in node.names}
        elif isinstance(node, ast.ImportFrom) and not node.level:
            modules.add((node.module or "").split(".")[0])
    return modules


@pytest.mark.campaign
def test_the_actors_import_no_clock_no_io_and_no_threads() -> None:
    """Invariant I3."""
    files = list(Path(leftfold.actors.__file__).parent.rglob("*.py"))
    bad = {
        (f"{path.parent.name}/{path.name}", name)
        for path in files
        for name in imports_of(path) & BANNED
    }

    assert len(files) > 15 and bad <= ALLOWED
