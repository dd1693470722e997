"""Parses the URL of a stream's server into what is passed to its library, and what may be shown. No
I/O.

Credentials may come before the host or in the query, and people write them without
percent-encoding. Libraries disagree about such URLs, and their errors quote whatever they take for
the host, which may be part of a password. So a URL is parsed once, here, and passed on encoded. An
ambiguous URL is rejected, and no error quotes it.
"""

import os
import re
from typing import NamedTuple
from urllib.parse import quote, unquote

from ..errors import OperatorError

HOST = r"(?:\[[0-9A-Za-z:.%]+\]|[\w.%-]*)(?::\d*)?"
LOCATION = re.compile(
    rf"(?P<hosts>{HOST}(?:,{HOST})*)(?P<path>/[^?@&=]*)?(?:\?(?P<query>\w+=[^&]*(?:&\w+=[^&]*)*)?)?"
)
"""Matches a *location*, which is all that follows the login: hosts, path and query."""
LOGIN_PARAMETERS = ("user", "username", "password", "sslpassword")


class Url(NamedTuple):
    """The parts of a URL; `user` and `password` are decoded."""

    scheme: str
    user: str
    password: str | None
    hosts: str
    path: str
    query: str

    def __repr__(self) -> str:
        return f"{self.scheme}://{self.location}"

    @property
    def location(self) -> str:
        """The servers and the path, without credentials."""
        return self.hosts + self.path.rstrip("/")

    def parameter(self, name: str) -> str | None:
        """Return the decoded value of a parameter in the query. A `+` stands for itself, and not
        for a space."""
        found = re.search(rf"(?:^|&){name}=([^&]*)", self.query)
        return found and unquote(found[1], errors="surrogateescape")

    @property
    def encoded(self) -> str:
        """The full URL, percent-encoded for a library."""
        login = _encode(self.user) + ("" if self.password is None else f":{_encode(self.password)}")
        query = "?" + quote(self.query, "%&=+/:,") if self.query else ""
        return f"{self.scheme}://{login}{'@' if login else ''}{self.hosts}{self.path}{query}"


def _encode(text: str) -> str:
    return quote(text, "", errors="surrogateescape")


def parse_url(text: str) -> Url:
    """Split a URL into its parts. Raises OperatorError."""
    scheme, _, rest = text.partition("://")
    # The login ends at the first @ after which the rest is a valid location. First try -1, which
    # stands for a URL without a login.
    at_signs = [match.start() for match in re.finditer("@", rest)]
    for login_end in (-1, *at_signs):
        has_login = login_end >= 0
        location = LOCATION.fullmatch(rest, login_end + 1)
        if location is None or (not has_login and _is_cut_password(location)):
            continue
        login = rest[:login_end] if has_login else ""
        encoded_user, colon, encoded_password = login.partition(":")
        user = unquote(encoded_user, errors="surrogateescape")
        password = unquote(encoded_password, errors="surrogateescape")
        if re.search(r"\?\w+=", encoded_user):
            break  # This @ is no end of a login, but lies in a query that does not parse.
        hosts, path, query = (location[name] or "" for name in ("hosts", "path", "query"))
        return Url(scheme, user, password if colon else None, hosts, path, query)
    raise OperatorError(
        "The stream's URL cannot be read: write SCHEME://USER:PASSWORD@HOST:PORT/PATH?NAME=VALUE. "
        "Percent-encode a password, or write $NAME to take it from the environment."
    )


def _is_cut_password(location: re.Match[str]) -> bool:
    """Whether this match has mistaken a password for a port and a query. For example,
    `ann:12?a=b@host` is the user ann with a password, and not the host ann with the port 12."""
    parameters = (part.partition("=") for part in (location["query"] or "").split("&"))
    return not location["path"] and any(
        "@" in value and name not in LOGIN_PARAMETERS for name, _, value in parameters
    )


def has_password(address: str) -> bool:
    """Return whether an address spells out a password or a token, rather than naming a variable."""
    literal = re.sub(r"\$\w+|\$\{\w+\}", "", address)
    # Look for USER:PASSWORD@, for a parameter password=, and for the TOKEN@ of NATS.
    return re.search(r"://[^:/]*:.+@|password=[^&]|^(nats|tls)://[^:/]+@", literal) is not None


def refuse_password(argument: str) -> None:
    """Raise OperatorError if an address on the command line has a password."""
    if has_password(argument):
        raise OperatorError(
            "The URL has a password, which other users of this machine could read. Name a variable "
            "instead, in single quotes: 'SCHEME://USER:$PASSWORD@HOST', or '$URL'."
        )


def with_environment(address: str) -> str:
    """Replace each $NAME by the value of that environment variable. A value is percent-encoded if
    it is a user, a password or a parameter, since those may hold any characters."""

    def value(match: re.Match[str]) -> str:
        name, before = match[1] or match[2], address[: match.start()]
        if name not in os.environ:
            may_be_in_password = "://" in before and not name.isupper()
            if may_be_in_password:  # The error must not quote the name then.
                raise OperatorError(
                    "The environment lacks a variable that the address names with $: set it, or "
                    "write $ as %24."
                )
            raise OperatorError(
                f"The environment variable {name} is not set: set it, or write $ as %24."
            )
        is_login = "://" in before and "@" in address[match.end() :].partition("?")[0]
        is_parameter = re.search(r"[?&]\w+=[^&]*$", before) is not None
        return _encode(os.environ[name]) if is_login or is_parameter else os.environ[name]

    return re.sub(r"\$(\w+)|\$\{(\w+)\}", value, address)
