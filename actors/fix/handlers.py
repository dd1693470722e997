"""Defines `@fix.on`, which makes a method of a FIX session the handler of one class of messages.

The method becomes a command that runs only if its message is the next in sequence, and that answers a
rejection with a BusinessMessageReject.
"""

import inspect
from collections.abc import Callable
from functools import update_wrapper
from typing import Any, TypeVar

from leftfold import DefinitionError, Rejected, command

from .messages import Layout, layout_of
from .records import OTHER, BusinessReject, Header

F = TypeVar("F", bound=Callable[[Any, Any], None])


def on(message: type, /) -> Callable[[F], F]:
    """Mark a session's method as the handler for one message class.

        @fix.message("D", ignores=[21, 60])
        class NewOrder:
            client_id: str = fix.tag(11)

        class Member(fix.Session):
            @fix.on(NewOrder)
            def order(self, order: NewOrder) -> None:
                raise Rejected("the market is closed")

    If the method raises, its changes are rolled back and the member gets a BusinessMessageReject,
    which includes the reason if the exception is `Rejected`. The method is also a command that
    clients and actors can call with a message: `Member.at("BANK").order(order)`.
    """
    layout = layout_of(message)

    def decorate(handler: Any) -> Any:
        if not inspect.isfunction(handler) or handler.__code__.co_argcount != 2:
            raise DefinitionError(f"{handler!r}: @fix.on marks a method that takes (self, message)")
        return command(_in_sequence(handler, layout))

    return decorate


def _in_sequence(handler: Callable[[Any, Any], None], layout: Layout) -> Callable[..., int]:
    """Wrap a handler in the command that the acceptor calls, which returns the next sequence number
    that it expects. The command's `header` is None unless the message came from the
    counterparty."""
    name = handler.__name__

    def receive(self: Any, message: Any, header: Header | None = None) -> int:
        if header is None:
            handler(self, message)
            return self.fix.next_in
        if self._fix_take(header):
            try:
                self._fix_admit(header)
                # Call this command again, without a header. A nested command has a savepoint, so a
                # rejection undoes the handler's writes but not the sequence number.
                getattr(self, name)(message)
            except Rejected as rejected:
                code = rejected.code if isinstance(rejected, BusinessReject) else OTHER
                self._fix_refuse(
                    header, layout.type, layout.reference(message), code, rejected.reason
                )
        return self._fix_expected(header)

    signature = inspect.signature(receive)
    this, typed, header = signature.parameters.values()
    parameters = this, typed.replace(annotation=layout.cls), header
    wrapper: Any = update_wrapper(receive, handler, ("__module__", "__name__", "__qualname__"))
    wrapper.__doc__, wrapper.__handler__ = handler.__doc__, handler
    wrapper.__signature__, wrapper.__fix__ = signature.replace(parameters=parameters), layout
    return wrapper


def handlers_of(session: type) -> dict[str, tuple[Layout, Any]]:
    """Return a session's handlers by MsgType: the layout of each message class, and the command
    that handles it."""
    handlers: dict[str, tuple[Layout, Any]] = {}
    for name in dict.fromkeys(name for base in session.__mro__ for name in vars(base)):
        methods = [vars(base)[name] for base in session.__mro__ if name in vars(base)]
        functions = [getattr(getattr(each, "declared", None), "function", None) for each in methods]
        layouts: list[Layout | None] = [getattr(each, "__fix__", None) for each in functions]
        where = f"{session.__qualname__}.{name}"
        if (layout := layouts[0]) is None:
            if any(layouts):
                raise DefinitionError(f"{where} overrides a handler, so it needs @fix.on too")
        elif layout.type in handlers:
            raise DefinitionError(f"{where} is a second handler for MsgType {layout.type}")
        else:
            handlers[layout.type] = layout, getattr(session, name)
    return handlers
