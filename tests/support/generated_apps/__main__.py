"""Generates apps and histories, runs them, and compares every reader with the model."""

import argparse
import json
import os
import re
import sys
from pathlib import Path

from .programs import ENVIRONMENT

MARK = "-Xleftfold"
"""Python ignores it. A fork keeps the command line, by which the tools recognize a replica."""


def seeds(text):
    first, _, last = text.partition("-")
    return range(int(first), int(last or first) + 1)


def parse_arguments():
    parser = argparse.ArgumentParser("python -m generated_apps", description=__doc__)
    add = parser.add_argument
    add("--seeds", type=seeds, default="0-99", help="one seed, or FIRST-LAST (default: 0-99)")
    add(
        "--mode",
        choices=["in-process", "replicas", "releases", "strict", "conversions"],
        default="in-process",
    )
    add("--cases", type=argparse.FileType(), help="run the list of cases in this file instead")
    add("--readers", type=re.compile, help="use all readers that match this, and no others")
    add("--without", type=re.compile, help="leave out the readers that match this")
    add("--shrink", nargs="?", const="", type=re.compile, help="shrink findings [that match this]")
    add("--jobs", type=int, default=os.cpu_count(), help="how many cases run at once")
    add("--keep", type=Path, help="keep the files of the cases in this new directory")
    add("--json", action="store_true", help="print one JSON object")
    return parser.parse_args()


def main():
    options = parse_arguments()
    if MARK not in sys.orig_argv:
        arguments = [sys.executable, MARK, *sys.orig_argv[1:]]
        os.execve(sys.executable, arguments, os.environ | ENVIRONMENT)
    from .campaign import Campaign
    from .reports import cases_for, report_on, report_text

    cases = cases_for(options)
    with Campaign(options.jobs, options.keep) as campaign:
        report = report_on(campaign, cases, options.shrink)
    print(json.dumps(report) if options.json else report_text(report))
    return int(bool(report["findings"]))


sys.exit(main())
