"""A program that imports an app as the logic process does, for upgrade_start.py.

It reads the app's settings from stdin. If the import fails, it writes the reason to stdout.
"""

import json
import sys
from contextlib import redirect_stdout

from ....actors.checks.notices.refusals import listing_mistakes
from ....actors.machine.self_test import check_interpreter
from ....runtime.builds.load_app import load_app
from ....runtime.errors import OperatorError
from ....runtime.supervisor.offered_build import NO_ENVIRONMENT


def main() -> int:
    """Return the exit code."""
    try:
        # The app may print, and the check lists its mistakes by itself.
        with redirect_stdout(sys.stderr), listing_mistakes():
            app = load_app(sys.argv[1], settings=json.load(sys.stdin), failure_hint=NO_ENVIRONMENT)
        check_interpreter(with_sets=app.has_sets, with_graphs=app.shapes.has_undeclared_locations)
    except (OperatorError, RuntimeError) as error:
        print(error)
        return 1
    return 0
