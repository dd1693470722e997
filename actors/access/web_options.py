"""What an app tells its web server (runtime/web/), which replicas ignore."""

from attrs import frozen


class Unbounded:
    """Lets pages and HTTP clients send NaN, infinities and extreme Decimals in a field.

        from typing import Annotated

        class Sensor(Actor[str]):
            last: float = 0.0

            @command(web=True)
            def report(self, reading: Annotated[float, Unbounded]) -> None:
                self.last = reading

    Without `Unbounded`, the web server refuses such numbers, since a check like `if amount <= 0`
    would miss NaN.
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
