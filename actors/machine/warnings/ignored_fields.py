"""Warns when a client sends a field that the app's classes lack, and that decoding therefore drops.

That happens to a query's argument, and to a field of a nested record. Refusing those would break
programs that work: an instance of a subclass brings fields of its own, and so may a TypedDict.

C decodes no message with an unknown field. Of the other messages, the latest of each class is kept as
a sample, and searched later, outside of any handler.
"""

from collections.abc import Callable
from functools import partial

import msgspec

from ...app import App
from ...app_warnings import warn, would_warn
from ...schema.routes import Decode, Route

CODE = "W211"
NAME_CHARS_MAX = 200


class IgnoredFields:
    """The samples of one build's messages."""

    def __init__(self, app: App) -> None:
        self.samples: dict[Route, bytes] = {}
        self._removed = {name.rpartition(".")[2] for name in app.removed}
        """The author has declared that these are of no use any more."""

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
        from ...codec.unknown_fields import unknown_fields_in  # Most apps never get here.

        route = next(iter(self.samples))
        body, method = self.samples.pop(route), route.method
        if not would_warn(CODE, at=method.function):
            return
        try:
            found = unknown_fields_in(body, route.message)
            unknown = next((each for each in found if each.name not in self._removed), None)
        except (msgspec.DecodeError, ValueError, TypeError, RecursionError):
            return  # What a decoder skips need not be readable.
        if unknown:
            warn(
                CODE,
                f"A client sent {unknown.dotted_name[:NAME_CHARS_MAX]} to {method.name}, which has "
                "no such field, and ran without it",
                "Give the client and the cluster the same code. If you have removed the field, list "
                "it in `removed=`",
                at=method.function,
            )
