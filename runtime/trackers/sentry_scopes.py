"""Gives each command, query and attempt at an effect its own Sentry scopes, as a web framework does
each request.

The scopes hold the user, the tags and the breadcrumbs. Each call begins with what the app set when
it was imported. In the *logic* process, which runs the handlers, no Python runs between two of
them. So that process switches scopes only when Sentry asks for a scope: a handler that neither logs
nor calls Sentry costs nothing.
"""

import sys
import threading
from collections import OrderedDict
from collections.abc import Callable, Hashable
from contextlib import AbstractContextManager, nullcontext
from contextvars import Context, copy_context
from types import FrameType
from typing import Any

from attrs import define, field

from .patching import wrap

RECENT_MAX = 1_000
PERSONAL = ("leftfold_key", "leftfold_caller")
"""Attributes that logic/handler_logs.py adds to each record."""


def own_scopes() -> AbstractContextManager[object]:
    """Discard what the block tells Sentry, once it ends."""
    return getattr(sys.modules.get("sentry_sdk"), "isolation_scope", nullcontext)()


@define(eq=False)
class HandlerScopes:
    """The scopes of the logic process's main thread."""

    running_call: Callable[[], Hashable]
    """Identifies the running command or query. It returns None between them."""
    _call: Hashable = field(default=None, init=False)
    """The call that owns the present scopes."""
    _initial: tuple[Any, Any] | None = field(default=None, init=False)
    """The isolation scope and the current scope that apply between calls."""
    _recent: OrderedDict[Hashable, Context] = field(
        factory=OrderedDict[Hashable, Context], init=False
    )
    """The contexts of the latest calls, for reporting a failure after its call has ended."""

    def install(self) -> None:
        """Take effect in this process."""
        wrap("sentry_sdk.scope:Scope.get_isolation_scope", self._get_scope)
        wrap("sentry_sdk.scope:Scope.get_current_scope", self._get_scope)
        wrap("sentry_sdk.utils:should_hide_frame", _hides_frame)
        wrap("sentry_sdk.integrations.logging:_BaseHandler._extra_from_record", _extra_of)

    def context_of(self, call: Hashable) -> Context:
        """Return the context in which to report the failure of a call that has ended."""
        self._switch_to(None)
        return self._recent.pop(call, None) or copy_context()

    def _get_scope(self, get: Callable[[], object]) -> object:
        if threading.current_thread() is threading.main_thread():
            self._switch_to(self.running_call())
        return get()

    def _switch_to(self, call: Hashable) -> None:
        """Make the scopes of `call` the current ones. None stands for the time between calls."""
        if call == self._call:
            return
        scopes = sys.modules["sentry_sdk.scope"].Scope
        previous, self._call = self._call, call
        # On leaving the time between calls, save its scopes. Each call gets copies of them. These
        # getters come back here through `_get_scope`, but return at once, since `_call` is set.
        if previous is None or self._initial is None:
            self._initial = scopes.get_isolation_scope(), scopes.get_current_scope()
        isolation, current = self._initial
        if call is not None:
            isolation, current = isolation.fork(), current.fork()
            isolation.set_new_propagation_context()
        scopes.set_isolation_scope(isolation)
        scopes.set_current_scope(current)
        if call is not None:
            self._recent[call] = copy_context()
            if len(self._recent) > RECENT_MAX:
                self._recent.popitem(last=False)


def _hides_frame(usual: Callable[[FrameType], bool], frame: FrameType) -> bool:
    """Hide leftfold's own frames from Sentry. It would send the variables of a handler's callers,
    which hold other commands and the tokens."""
    spec = frame.f_globals.get("__spec__")  # The module's own name may be `__main__`.
    return getattr(spec, "name", "").startswith("leftfold.") or usual(frame)


def _extra_of(usual: Callable[..., dict[str, object]], *arguments: object) -> dict[str, object]:
    """Leave the actor's key and the caller out of a Sentry event, unless the app lets Sentry send
    personal data."""
    extra = usual(*arguments)
    if sys.modules["sentry_sdk"].get_client().options.get("send_default_pii"):
        return extra
    return {name: value for name, value in extra.items() if name not in PERSONAL}
