"""The build of an app: the names by which logs and replicas identify its code.

Two replicas may work together, and a log may be replayed, if the code is the same; a hash of the
code decides that (code_hash.py). The first release of leftfold computed another name
(first_release/first_build.py). A build that this release could run carries both names, so that its
logs and replicas still recognize the code.

The names are in the log, in each entry that starts a leader's term (TERM_START), and in the header
of each snapshot. On startup, entries of another build that no snapshot covers are replayed with
that build's sources, which the log keeps (build_loader.py). In a log without them they are refused,
unless the operator accepts them (runtime/logic/build_check.py).
"""

import json
from hashlib import blake2b

from ...actors.app import App
from ..errors import OperatorError
from ..protocol.build_names import Build
from .code_hash import DIGEST_BYTES, Code, code_hash, fix_numbers, matches_first_release
from .first_release.first_build import first_name
from .load_app import settings_of


def build_of(app: App, module: str | None = None, code: Code | None = None) -> Build:
    """Return the build of an app: its names, and what a leader must do to activate it. `module` is
    the module of the `App` object, if its code is part of the build. Afterwards `code` holds the
    modules that were hashed, if any."""
    build = _build_by_name(app, module, code or Code())
    has_conversions = app.has_upcasters or app.migrations or app.stray_migrations()
    has_objects = any(actor.graph_codec.is_always for actor in app.actor_types.values())
    # To *screen* a build is to look for mistakes in such code before the build is proposed.
    if has_conversions or has_objects or app.has_computed_fields:
        build = build.with_screening()
    # An app that uses `context.secure_rng` needs the leader to log a random key.
    return build.with_entropy() if app.needs_entropy else build


def _build_by_name(app: App, module: str | None, code: Code) -> Build:
    """Return a build that has only its names. The name is the one that the App gives, or else the
    hash of its code. If the app has settings, it is a hash of both."""
    settings = settings_of(app).values
    named = None if app.build is None else app.build + fix_numbers(app)
    if settings:  # The same code answers differently with other settings.
        identity = json.dumps([named or code_hash(app, module, code), settings], sort_keys=True)
        return Build((blake2b(identity.encode(), digest_size=DIGEST_BYTES).hexdigest(),))
    if named is not None:
        return Build((named,))
    name = code_hash(app, module, code)
    if code.has_schedules or app.packages or not matches_first_release(app):
        return Build((name,))
    try:
        return Build((name, first_name(app, module)))
    except OperatorError:  # The first release runs this app only with App(build=...).
        return Build((name,))
