"""The environment variables of a replica's four processes: gateway, consensus, journal and logic.
The last of these, *logic*, runs the app's handlers.

They inherit very few variables, so that the environment cannot make replicas compute different
results. The variables of error trackers, such as Sentry, are inherited, so an app's results must
not depend on them.

This is imported before `leftfold run` replaces its interpreter (tools/replicas/shared_interpreter.py),
so it imports nothing of leftfold's.
"""

import os
import sys

INHERITED = ("PATH", "PYTHONPATH", "HOME", "TMPDIR", "VIRTUAL_ENV", "LD_LIBRARY_PATH")
"""The variables that the four processes inherit, besides RECORDING and the trackers' variables."""
TRACKER_PREFIXES = ("SENTRY_", "OTEL_")
TRACKER_NETWORK = (
    *("HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY", "NO_PROXY", "GRPC_PROXY", "NO_GRPC_PROXY"),
    *("SSL_CERT_FILE", "SSL_CERT_DIR", "REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE"),
    *("CLIENT_CERT_FILE", "CLIENT_KEY_FILE", "GRPC_DEFAULT_SSL_ROOTS_FILE_PATH"),
)
"""The variables that tell error trackers how to reach their servers. The names of proxies may also
be in lower case."""
INSTRUMENTATION = "opentelemetry/instrumentation/auto_instrumentation"
"""`opentelemetry-instrument` puts this folder on PYTHONPATH, so that its sitecustomize.py runs.
That module starts threads and connections, which would not survive when the four processes are
forked from their common template process."""
INSTRUMENTED = "_LEFTFOLD_INSTRUMENTED"
"""The variable that tells the logic process to do the work of OpenTelemetry's sitecustomize.py
itself."""
RECORDING = "LEFTFOLD_RECORDING"
"""Turns the recording of metrics off (runtime/metrics/recording.py)."""
ALLOCATION = {
    "MALLOC_MMAP_THRESHOLD_": str(32 << 20),
    "MALLOC_TRIM_THRESHOLD_": str(64 << 20),
    "MALLOC_TOP_PAD_": str(1 << 20),
}
"""Settings that make glibc keep freed memory. Under load the log's entries are long, and by default
glibc would map, zero and unmap memory for each entry."""


def clean_environment(hash_seed: int) -> dict[str, str]:
    """Return the environment for a replica with this hash seed."""
    inherited = {name: value for name, value in os.environ.items() if _is_inherited(name)}
    if is_instrumented():
        folders = inherited.get("PYTHONPATH", "").split(os.pathsep)
        others = [folder for folder in folders if INSTRUMENTATION not in folder]
        inherited |= {"PYTHONPATH": os.pathsep.join(others), INSTRUMENTED: "1"}
    return {
        **inherited,
        **ALLOCATION,
        "PYTHONHASHSEED": str(hash_seed),
        "TZ": "UTC",
        "LC_ALL": "C.UTF-8",
        "PYTHONUNBUFFERED": "1",
    }


def _is_inherited(name: str) -> bool:
    return name in (*INHERITED, RECORDING) or is_for_trackers(name)


def is_for_trackers(name: str) -> bool:
    """Return whether error trackers or collectors read this variable."""
    return name.startswith(TRACKER_PREFIXES) or name.upper() in TRACKER_NETWORK


def is_instrumented() -> bool:
    """Return whether this process runs under `opentelemetry-instrument`. Some of its versions take
    their folder off PYTHONPATH again."""
    file = getattr(sys.modules.get("sitecustomize"), "__file__", None) or ""
    return INSTRUMENTATION in file or INSTRUMENTATION in os.environ.get("PYTHONPATH", "")


def environment_warnings(reads: dict[str, str]) -> list[str]:
    """Warn about the variables that an app reads, if they are set here but not in logic. `reads`
    maps each variable to the place in the code that reads it."""
    return [
        f"{location} reads {variable} from the environment, which handlers do not have: replicas "
        "and replays would differ. Put the value under [app] in leftfold.toml, and read it with "
        "leftfold.setting()."
        for variable, location in reads.items()
        if variable in os.environ and not _is_inherited(variable)
    ]
