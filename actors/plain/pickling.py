"""Lets `pickle` find the message class of a plain method, such as the class of
`Account.deposit(5)`.

The class has the method's name, and that name leads to the method. So a message is pickled as its
method and its fields.
"""

import copyreg
from typing import Any

from .. import _native


def make_picklable(method: Any, cls: type | None, name: str) -> None:
    """Let a method's messages be pickled. `cls` is the class that has the method under `name`, or
    None for a standalone function."""

    def reduce(message: object, _protocol: int) -> tuple[Any, ...]:
        return _blank_message, (method,), *object.__reduce_ex__(message, 2)[2:]

    # A function is pickled as the name of a global in its module, and a method as an attribute of
    # its class.
    method.reduced = name if cls is None else (getattr, (cls, name))
    method.message.__reduce_ex__ = reduce


def _blank_message(method: Any) -> object:
    return method.message.__new__(method.message)


def _reduce_method(method: Any) -> Any:
    return method.reduced


copyreg.pickle(_native.Method, _reduce_method)
