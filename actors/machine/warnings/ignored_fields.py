"""Warns when a client sends a field that the app's classes lack, and that decoding therefore drops.

That happens to a query's argument, and to a field of a nested record. Refusing those would break
programs that work: an instance of a subclass brings fields of its own, and so may a TypedDict.

C decodes no message with an unknown field. Of the other messages, the latest of each class is kept as
a sample, and searched later, outside of any handler.
"""

from collections.abc import Callable
from functools import cached_property, partial
from inspect import getattr_static

import msgspec

from ...app import App
from ...codec.integers import decode_any
from ...codec.unknown_fields import UnknownField, unknown_fields
from ...notices.app_warnings import warn, would_warn
from ...schema.routes import Decode, Route

CODE = "W211"
NAME_CHARS_MAX = 200
SAMPLE_BYTES_MAX = 16 * 1024
CONTAINERS_MAX = 64
"""Logic waits for the search, so it decodes no large message, and covers only the first containers."""


class IgnoredFields:
    """The samples of one build's messages."""

    def __init__(self, app: App) -> None:
        self.samples: dict[Route, bytes] = {}
        self._removed = app.removed

    def sampler(self, route: Route) -> Callable[[bytes], None]:
        """A function that keeps the body of a message for this route."""
        return partial(self.samples.__setitem__, route)

    def sampling(self, route: Route, decode: Decode) -> Decode:
        """Wrap the decoder of a query."""
        samples = self.samples

        def decode_and_keep(body: bytes) -> object:
            message = decode(body)
            samples[route] = body
            return message

        return decode_and_keep

    def check_next(self) -> None:
        """Search the sample of the class that has waited longest. There must be one."""
        route = next(iter(self.samples))
        body, method = self.samples.pop(route), route.method
        if len(body) > SAMPLE_BYTES_MAX or not would_warn(CODE, at=method.function):
            return
        try:
            found = unknown_fields(decode_any(body), route.message, CONTAINERS_MAX)
            unknown = next((each for each in found if self._is_missed(each, route)), None)
        except (msgspec.DecodeError, ValueError, TypeError, RecursionError):
            return  # What a decoder skips need not be readable.
        if unknown:
            warn(
                CODE,
                f"{method.name} ignores the unknown field {unknown.dotted_name[:NAME_CHARS_MAX]}",
                "Let the sender use the cluster's code, with no subclass and no further keys. If you "
                "have removed the field, list it in `removed=`",
                at=method.function,
            )

    def _is_missed(self, unknown: UnknownField, route: Route) -> bool:
        """Whether the field is neither declared as removed, nor the value of a cached property."""
        owners = [unknown.owner.__name__, *(() if unknown.path else [route.method.name])]
        is_removed = any(f"{owner}.{unknown.name}" in self._removed for owner in owners)
        attribute = getattr_static(unknown.owner, str(unknown.name), None)
        return not is_removed and not isinstance(attribute, cached_property)
