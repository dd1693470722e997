"""Runs the fuzzers one after another, and fails if any finds something.

Each keeps its corpus, its findings and its log in build/fuzz/NAME. The next run continues with that
corpus, and tries the findings again.
"""

import argparse
import re
import sys
import sysconfig
import tempfile
from pathlib import Path

from paths import ROOT
from sanitized.build import SanitizedBuild
from sanitized.invariants import require_invariants

from fuzzers import TARGETS

# atheris installs this library, which has both the sanitizers and libFuzzer.
LIBRARY = Path(sysconfig.get_path("platlib"), "asan_with_fuzzer.so")


def fuzz(build: SanitizedBuild, name: str, seconds: int) -> bool:
    """Run one fuzzer, and print its results; returns whether it has found nothing."""
    folder = ROOT / "build/fuzz" / name
    for part in ("corpus", "findings"):
        (folder / part).mkdir(parents=True, exist_ok=True)
    for finding in folder.glob("findings/*"):
        finding.replace(folder / "corpus" / finding.name)
    print(f"{name}: ", end="", flush=True)
    log = folder / "log.txt"
    with log.open("w") as output:
        status = build.run("-m", "fuzzers.engine", name, folder, str(seconds), output=output)
        output.writelines(build.take_reports())
    totals = re.findall(rb"number_of_executed_units: (\d+)", log.read_bytes())
    findings = list(folder.glob("findings/*"))
    print(f"{sum(map(int, totals)):,} executions, {len(findings)} findings")
    if status or findings:
        print(f"FAILED: see {log}")
        return False
    return True


def main() -> None:
    parser = argparse.ArgumentParser(description="Fuzz leftfold's parsers.")
    parser.add_argument("names", nargs="*", default=list(TARGETS), help=", ".join(TARGETS))
    parser.add_argument("--seconds", type=int, default=180, help="the CPU time of each fuzzer")
    options = parser.parse_args()
    if not TARGETS.keys() >= set(options.names):
        parser.error(f"the fuzzers are {', '.join(TARGETS)}")
    with tempfile.TemporaryDirectory(prefix="leftfold-fuzz-") as folder:
        build = SanitizedBuild(Path(folder))
        build.install("-O1", "-fsanitize=fuzzer-no-link")
        build.preload(LIBRARY, halts=True)  # libFuzzer saves the input at which it halts.
        require_invariants(build)
        results = [fuzz(build, name, options.seconds) for name in options.names]
    sys.exit(0 if all(results) else 1)


if __name__ == "__main__":
    main()
