"""What an app tells its web server (runtime/web/), which replicas ignore."""

import inspect
import math
from collections.abc import Callable
from typing import Any, TypeVar, cast

from attrs import frozen

from ..errors import DefinitionError

F = TypeVar("F", bound=Callable[..., Any])


class Unbounded:
    """Lets callers send NaN, infinities and extreme Decimals in a field.

        from typing import Annotated

        class Sensor(Actor[str]):
            last: float = 0.0

            @command(web=True)
            def report(self, reading: Annotated[float, Unbounded]) -> None:
                self.last = reading

    Without `Unbounded`, such a request is refused, since a check like `if amount <= 0` would miss
    NaN. On an actor's field, it lets `leftfold set` write them.
    """


@frozen
class Guest:
    """What the `--caller` function returns to admit a visitor who is not logged in.

        def who(token: str) -> str | Guest | None:
            return user_of(token) if token else Guest()

    For guests, `context.caller` is None. Their limits apply per page, or per IP address for HTTP
    requests.
    """

    group: str = ""
    """Guests in the same group share one set of limits. For example, pass `request.address`."""


def remember_login(*, for_s: float) -> Callable[[F], F]:
    """Lets the web server reuse the result of the `--caller` function for requests with the same token.

        @remember_login(for_s=60)
        def who(token: str) -> str | None:
            return user_of(token)

    A revoked token can then be accepted for up to `for_s` seconds, but never after the expiry that the
    function has returned. Refusals and exceptions are not remembered. The function must not take the
    request, and this must be its outermost decorator.
    """
    if type(for_s) not in (int, float) or not 0 < for_s < math.inf:
        raise DefinitionError(
            f"remember_login needs a positive number of seconds, as in for_s=60, and not {for_s!r}."
        )

    def declare(function: F) -> F:
        if parameter := request_parameter(function):
            raise DefinitionError(
                "remember_login tells logins apart by their tokens alone, but this function also "
                f"takes the request, as `{parameter.name}`. Remove that parameter or the decorator."
            )
        return cast("F", RememberedCaller(function, for_s))

    return declare


@frozen
class RememberedCaller:
    """A `--caller` function with `remember_login`. This is a wrapper, and not an attribute of the
    function, because `functools.wraps` would copy an attribute to an outer decorator. The web
    server would then skip that decorator's own checks."""

    function: Callable[..., Any]
    for_s: float

    def __call__(self, *arguments: object, **keywords: object) -> Any:
        """Call the function. Only the web server remembers its results."""
        return self.function(*arguments, **keywords)


def request_parameter(function: Callable[..., Any]) -> inspect.Parameter | None:
    """Return the parameter in which a caller function takes the request, if it does."""
    try:
        parameters = list(inspect.signature(function).parameters.values())
    except ValueError:  # A built-in, such as str, has no signature.
        return None
    return next(filter(_takes_request, parameters[1:]), None)


def _takes_request(parameter: inspect.Parameter) -> bool:
    """Return whether a parameter is meant for the request. One with a default may be for something
    else, as in `who(token, secret=SECRET)`."""
    if parameter.kind in (parameter.VAR_POSITIONAL, parameter.VAR_KEYWORD):
        return False
    is_named_so = parameter.name in ("request", "req") or "Request" in str(parameter.annotation)
    return is_named_so or parameter.default is parameter.empty
