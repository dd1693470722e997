"""The database and the schema that a mirror writes to. No I/O."""

import re

from attrs import frozen

from ...runtime.errors import OperatorError
from ...runtime.streams.address import Url, parse_url, refuse_password, with_environment

SCHEMA = re.compile(r"(?!pg_)[a-z_][a-z0-9_]{0,62}")


@frozen
class Target:
    """A schema in a database."""

    url: Url
    schema: str

    @classmethod
    def parse(cls, address: str, schema: str) -> Target:
        """Parse the options --to and --schema. Raises OperatorError."""
        refuse_password(address)
        if not SCHEMA.fullmatch(schema):
            raise OperatorError(
                f"{schema!r} cannot name the schema: use up to 63 lowercase letters, digits and "
                "underscores."
            )
        expanded = with_environment(address)
        if not expanded.startswith(("postgresql://", "postgres://")):
            raise OperatorError("Write --to as postgresql://USER@HOST:PORT/DATABASE.")
        return cls(parse_url(expanded), schema)

    def __str__(self) -> str:
        return f"{self.url.location}/{self.schema}"
