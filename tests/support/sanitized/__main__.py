"""Runs each step in a sanitized copy. It fails if a step does, or if any process writes a report."""

import argparse
import os
import shlex
import sys
import tempfile
from pathlib import Path

from sanitized.build import SanitizedBuild, runtime_library
from sanitized.invariants import require_invariants

PYTEST = "-m pytest -q -p no:xdist --assert=plain"  # Rewriting assertions takes long here.
WHOLE = f"{PYTEST} -m 'not long'"
SHORT_STEPS = {
    "the command loop, back pressure, TLS and the Redis port": (
        f"{PYTEST} -m 'not long' tests/actors/machine/test_command_loop.py "
        "tests/runtime/gateway/test_back_pressure.py tests/runtime/gateway/test_tls_streams.py "
        "tests/system/protocols/test_redis_bursts.py"
    ),
    "undeclared values": f"{PYTEST} -m 'not long' tests/actors/undeclared/test_undeclared_values.py",
    "a few mutations for each fuzzer": "-m fuzzers.mutations 100 0",
}
MUTATION_STEPS = {
    "fresh mutations for each fuzzer": (
        f"-m fuzzers.mutations 5000 {os.environ.get('LEFTFOLD_SEED', '')}"
    ),
}
STEPS = {
    **SHORT_STEPS,
    "the machine": f"{WHOLE} tests/actors",
    "the clients": f"{WHOLE} tests/runtime/client",
    "the FIX acceptor": f"{WHOLE} tests/runtime/fix",
    "the gateway": f"{WHOLE} tests/runtime/gateway",
    "rings and fast paths": (
        f"{WHOLE} tests/shm tests/runtime/consensus/fast_path "
        "tests/runtime/consensus/admission tests/runtime/replica/test_request_costs.py "
        "tests/runtime/journal/test_batch_writer.py tests/runtime/logic/test_entry_io.py"
    ),
    "generated apps": "-m generated_apps --seeds 0-9 --jobs 1",
    "simulated clusters": "-m simulated_cluster --seeds 0-3",
    "redis-benchmark": f"{WHOLE} tests/system/protocols/test_redis_clients.py -k benchmark",
    "the load generator": "-m leftfold.tools bench replica --commands 50000 --rate 500 --seconds 2",
}
PLANTED_FAULTS = """
import os
from leftfold.runtime._native import ffi, lib

if os.fork() == 0:
    lib.gateway_report(ffi.NULL)
    lib.gateway_new(ffi.cast("void *", (too_short := ffi.new("uint64_t[1]"))))
    os._exit(0)
os.wait()
"""


def require_reports(build: SanitizedBuild) -> None:
    """Prove that both sanitizers are heard, even from a child whose failure is ignored."""
    build.run("-c", PLANTED_FAULTS)
    reports = "".join(build.take_reports())
    if "runtime error" not in reports or "heap-buffer-overflow" not in reports:
        sys.exit(
            f"{reports}The sanitizers missed a planted fault, so this run would prove nothing."
        )


def passes(build: SanitizedBuild, name: str, arguments: str) -> bool:
    """Run one step, and print its reports."""
    print(f"Under the sanitizers: {name}", flush=True)
    status = build.run(*shlex.split(arguments))
    reports = build.take_reports()
    print(*reports, sep="\n", flush=True)
    return status == 0 and not reports


def main() -> None:
    parser = argparse.ArgumentParser(description="Test leftfold's C under the sanitizers.")
    parser.add_argument("--short", action="store_true", help="run only the part that CI runs")
    parser.add_argument("--mutations", action="store_true", help="run only the fuzzers' targets")
    parser.add_argument("tests", nargs="*", help="run pytest with these arguments instead")
    options = parser.parse_args()
    steps = SHORT_STEPS if options.short else STEPS
    if options.mutations:
        steps = MUTATION_STEPS
    if options.tests:
        steps = {"the chosen tests": f"{PYTEST} {shlex.join(options.tests)}"}
    # Python is several times slower here, so randomized tests try fewer cases.
    os.environ.setdefault("LEFTFOLD_CAMPAIGN", "short")
    os.environ.setdefault("LEFTFOLD_COMMANDS", "200")
    library = runtime_library()
    with tempfile.TemporaryDirectory(prefix="leftfold-sanitize-") as folder:
        build = SanitizedBuild(Path(folder))
        build.install("-O0")  # Optimizing takes longer than the tests gain from it.
        build.preload(library)
        require_reports(build)
        require_invariants(build)
        failed = [name for name, arguments in steps.items() if not passes(build, name, arguments)]
    if failed:
        sys.exit(f"FAILED under the sanitizers: {'; '.join(failed)}")
    print("All steps passed, and the sanitizers reported nothing.")


if __name__ == "__main__":
    main()
