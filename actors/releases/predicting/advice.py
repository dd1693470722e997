"""Warnings about an app's releases. None of them refuses a build, or changes an exit code."""

from ...app import App
from ...checks.notices.app_warnings import warn
from ...schema.compatibility import compare
from ..judging.message_check import name_of_method
from ..judging.stored_classes import changed_classes
from .older_clients import with_rename_kept


def advice_for(app: App) -> list[str]:
    """Return what the author should change in this App, whichever build is active."""
    return [f"{sentence}." for sentence in app.stray_migrations()]


def warn_of_broken_methods(old: App, new: App) -> None:
    """Warn of the methods that older clients can no longer call. Call this when `new` has become
    active."""
    for change in compare(old.shared_schema(), new.shared_schema(), only=changed_classes(old, new)):
        was = (old.commands | old.queries).get(change.id)
        if change.breaks and change.kind == "message" and was and not was.method.internal:
            if _is_declared_gone(change.id, old, new):
                continue
            now = (new.commands | new.queries).get(change.id, was)
            sentence = with_rename_kept(change, old.shared_schema(), new.shared_schema()).sentence
            warn(
                "W206",
                f"The new build breaks older clients. {sentence.removesuffix('.')}",
                "Otherwise update every client that calls it",
                at=now.method.function,
                about=change.sentence,
            )


def _is_declared_gone(message_id: int, old: App, new: App) -> bool:
    before, after = old.shared_schema(), new.shared_schema()
    taken = before["messages"][str(message_id)]["taken"]
    is_named = name_of_method(taken, before, after, new.removed) in new.removed
    return is_named and message_id not in new.messages
