"""The environment of the four processes: nothing in it can make replicas compute different results.

This is imported before `leftfold run` replaces its interpreter (tools/replicas/shared_interpreter.py),
so it imports nothing of leftfold's.
"""

import os

INHERITED = ("PATH", "PYTHONPATH", "HOME", "TMPDIR", "VIRTUAL_ENV", "LD_LIBRARY_PATH")
"""The variables that the four processes inherit, besides RECORDING."""
RECORDING = "LEFTFOLD_RECORDING"
"""Turns the recording of metrics off (runtime/metrics/recording.py)."""
ALLOCATION = {
    "MALLOC_MMAP_THRESHOLD_": str(32 << 20),
    "MALLOC_TRIM_THRESHOLD_": str(64 << 20),
    "MALLOC_TOP_PAD_": str(1 << 20),
}
"""Settings that make glibc keep freed memory. Under load entries are long, and by default glibc
would map, zero and unmap memory for each."""


def clean_environment(hash_seed: int) -> dict[str, str]:
    """The environment for a replica with this hash seed."""
    inherited = {name: os.environ[name] for name in (*INHERITED, RECORDING) if name in os.environ}
    return {
        **inherited,
        **ALLOCATION,
        "PYTHONHASHSEED": str(hash_seed),
        "TZ": "UTC",
        "LC_ALL": "C.UTF-8",
        "PYTHONUNBUFFERED": "1",
    }


def environment_warnings(reads: dict[str, str]) -> list[str]:
    """Warn about the variables that an app reads, if they are set here but not in logic."""
    return [
        f"{location} reads {variable} from the environment, which handlers do not have: replicas "
        "and replays would differ. Put the value under [app] in leftfold.toml, and read it with "
        "leftfold.setting()."
        for variable, location in reads.items()
        if variable in os.environ and variable not in INHERITED
    ]
