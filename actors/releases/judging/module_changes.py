"""Handles the effects of a release on the app's modules: the start of the *watch* that undoes
handlers' changes to them, and the constants that actors store by name.

A build for cluster version 17 or earlier may keep memos in its modules. Under the watch (module_watch/),
each command that fills one would fail. So the cluster keeps that build until its author has written
`App(scratch=...)`.
"""

from ...app import App
from ...errors import BuildRefused
from ...protocol.rules import Rules
from ...undeclared.converting.constant_copies import shown_name
from ...undeclared.naming.succession import Fate

NAMES_SHOWN_MAX = 5
UNLISTED = (
    "a command that changes an object in the app's modules would now fail: write App(scratch=[]), run "
    "your tests and `leftfold upgrade --check`, and list the memos and buffers that they name"
)


def refuse_unlisted(old: App, new: App, old_rules: Rules, rules: Rules) -> None:
    """Raise BuildRefused if the watch would begin without the author's consent.

    The test uses the cluster version that the active build was written for. The cluster's own
    version would mislead, since a rollback does not lower it. If the log has no sources, the same
    App stands for both builds, and only the rules can tell.
    """
    was_watched = old.modules is not None
    if old.written is new.written:
        was_watched = old_rules.modules_watched
    is_watched = new.modules is not None and rules.modules_watched and not new.modules.is_exempt()
    if is_watched and not was_watched and new.scratch is None:
        raise BuildRefused(UNLISTED)


def prepare_modules(new: App, rules: Rules, *, is_rollback: bool) -> None:
    """Put the new build's upcasters and hooks under the watch, and tell its table of constants
    whether this is a rollback."""
    new.watch_modules(rules)
    new.shapes.names.is_restored = is_rollback


def constant_warnings(old: App, new: App) -> list[str]:
    """Return warnings for a switch between a build that stores constants by name and one that
    stores copies of them."""
    former, names = old.shapes.names, new.shapes.names
    if former.paths and not names.paths:
        heirs = names.heirs.get(former, {}).get(names.is_restored, {})
        copied = sorted(shown_name(name) for name in heirs if heirs[name] is Fate.UNNAMED)
        warning = (
            f"The build is from before constants were stored by name, so actors get copies of "
            f"{_some_of(copied)}. `is` no longer finds those, and no later release changes them."
        )
        return [warning] if copied else []
    if names.paths and old.modules is None and old.shapes.has_undeclared_locations:
        classes = sorted({cls.__qualname__ for cls in names.newly_named_classes})
        warning = (
            f"From now on, an actor that stores a constant of {_some_of(classes)} keeps that very "
            "object. What actors have stored so far are copies, which `is` does not find: replace them "
            "in an upcaster if that matters."
        )
        return [warning] if classes else []
    return []


def _some_of(names: list[str]) -> str:
    others = " and others" if len(names) > NAMES_SHOWN_MAX else ""
    return ", ".join(names[:NAMES_SHOWN_MAX]) + others
