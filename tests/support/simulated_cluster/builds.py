"""The builds of an app, all imported into one interpreter.

A real replica imports another build from the log, and swaps `sys.modules` for it. Several replicas
cannot share that, so here each build is imported once, and a replica looks up the one that the log
names. The records in the log are the real ones, sources included.
"""

import atexit
import shutil
import sys
import tempfile
import textwrap
from functools import cache
from pathlib import Path
from unittest import mock

from attrs import evolve, frozen

from leftfold.actors.protocol.rules import NEWEST, OLDEST_LIVE, Rules
from leftfold.runtime.builds import source_archive
from leftfold.runtime.builds.build_loader import BuildLoader
from leftfold.runtime.builds.code_hash import SHIPPED, Code
from leftfold.runtime.builds.load_app import load_app
from leftfold.runtime.protocol import build_names

MODULE = "simulated_app"
_ROOT = tempfile.mkdtemp(prefix="simulated-builds-")
"""Forks share it, since they do not run `atexit`."""
atexit.register(shutil.rmtree, _ROOT, ignore_errors=True)


@frozen
class Build:
    """The code that a replica is started with. Its classes are attributes: `build.Account`."""

    name: str
    directory: Path
    app: object
    module: object
    rules: int | None = None

    def with_rules(self, rules):
        """The same app, in a release of leftfold whose newest cluster version is `rules`.
        Below the floor, such a replica is only a source of old data: see `write_as_of`."""
        return evolve(self, rules=rules)

    def __getattr__(self, name):
        return getattr(self.module, name)


@cache
def build_of(code):
    """Import `module:attribute`, or the source of a module that defines `app`."""
    if "\n" not in code:
        path = list(sys.path)
        app = load_app(code, settings={})
        sys.path[:] = path
        return Build(code, Path(), app, sys.modules[code.partition(":")[0]])
    directory = Path(tempfile.mkdtemp(dir=_ROOT))
    (directory / f"{MODULE}.py").write_text(textwrap.dedent(code))
    sys.modules.pop(MODULE, None)
    app = load_app(f"{MODULE}:app", directory, {})
    sys.path.remove(str(directory.resolve()))
    return Build(f"{MODULE}:app", directory, app, sys.modules[MODULE])


@cache
def _real_loader(build, entry_bytes_max):
    sys.modules[build.module.__name__] = build.module
    # A build includes every bundled app that has been imported, here also by other tests.
    used = [f"{actor.cls.__module__}." for actor in build.app.actor_types.values()]
    shipped = [app for app in SHIPPED if any(name.startswith(f"{app}.") for name in used)]
    with mock.patch.object(source_archive, "SHIPPED", shipped):
        return BuildLoader.of(build.app, build.name, build.directory, entry_bytes_max, tried=False)


def write_as_of(rules, consensus):
    """Have a consensus process serve under an old cluster version, as an old release did."""
    upgrades = consensus.upgrades
    consensus.proposer.floor.version = rules
    upgrades.offered = evolve(upgrades.offered, rules=rules)
    if not Rules(rules).histories_identified:
        upgrades.history_id = b""


class Loader:
    """Stands in for BuildLoader. `known` has the loader of each build that the cluster has run."""

    def __init__(self, build, entry_bytes_max, known):
        real = _real_loader(build.with_rules(None), entry_bytes_max)
        known[real.offered.names] = real
        self.app, self.unkept, self.omitted = real.app, real.unkept, real.omitted
        self.offered = evolve(real.offered, rules=max(build.rules or NEWEST, OLDEST_LIVE))
        self.code = Code()  # These apps import the simulator, which needs no warning.
        self._known = known

    def load(self, record):
        if not record.sources:
            return self.app
        named = build_names.Build.read(record.names)
        return next(
            real.app
            for names, real in self._known.items()
            if build_names.Build.read(names).can_run(named)
        )

    def first_record(self, named):
        return None

    def changes(self, record):
        return ""
