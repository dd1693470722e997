"""The list of members, the counterparties that may log on: a TOML file with a table for each
CompID, which is reloaded when it changes.

    [BANK]
    password = "..."
    reset-on-logon = true
    rate = 500

A table named COMPID/SUBID gives the engine that logs on with that SenderSubID a session of its own.
No message quotes the file's values, since one may be a password.
"""

import hmac
import re
import tomllib
from collections.abc import Collection
from pathlib import Path
from typing import Any, cast

from attrs import define, field, frozen

from ...actors.fix.values import ENCODING
from ..errors import OperatorError
from ..gateway.tls_renewal import file_stamp
from .config import is_comp_id
from .conversation import Admission, Refused

KINDS: dict[str, tuple[type, str]] = {
    "password": (str, 'a quoted string, which is "" for a member without one'),
    "reset-on-logon": (bool, "true or false"),
    "rate": (int, "a positive number of messages per second"),
    "microseconds": (bool, "true or false"),
    "certificate": (str, "a quoted string: the name in the member's certificate"),
}


@frozen
class Member:
    password: str = field(default="", repr=False)
    resets_on_logon: bool = False
    rate: int | None = None
    microseconds: bool = False
    certificate: str = ""


@define(eq=False)
class Members:
    """The members that may log on. Without a file, everybody is a member. A bad file raises
    OperatorError."""

    path: Path | None
    _members: dict[str, Member] = field(factory=dict[str, Member], init=False)
    _stamp: object = field(default=None, init=False)

    def __attrs_post_init__(self) -> None:
        self.reload()

    def reload(self) -> bool:
        """Read the file if it has changed, and return whether it has. A file with an error raises
        OperatorError, but only once for each change."""
        if self.path is None or (stamp := file_stamp(self.path)) == self._stamp:
            return False
        self._stamp = stamp
        self._members = _read(self.path)
        return True

    def __contains__(self, comp_id: str) -> bool:
        return comp_id in self._members if self.path else bool(is_comp_id(comp_id))

    def admit(
        self, comp_id: str, sub_id: str, password: str, certified: Collection[str] | None = None
    ) -> Admission:
        """Check a Logon's credentials, and return the member's terms or raise Refused.

        `password` is as it came from the wire. `certified` has the names in the client's
        certificate, if the acceptor asks for one.
        """
        # Prefer the table COMPID/SUBID to the table COMPID.
        key = f"{comp_id}/{sub_id}"
        if key not in self._members:
            key = comp_id
        if key not in self:
            raise Refused(f"{comp_id[:64]!r} is not a member")
        member = self._members.get(key, Member())
        if certified is None and member.certificate:
            raise Refused(f"{key} needs a certificate, but there is no --tls-client-authority")
        if certified is not None and (name := member.certificate or comp_id) not in certified:
            raise Refused(f"The certificate of {key} is not issued to {name}")
        expected = member.password.encode()
        if expected and not hmac.compare_digest(expected, password.encode(ENCODING)):
            raise Refused(f"The password of {key} is wrong")
        is_trusted = self.path is None or bool(expected or certified)
        return Admission(key, member.resets_on_logon, is_trusted, member.microseconds, member.rate)


@frozen
class Credentials:
    """What a connection presented at its Logon. It is checked again after each reload."""

    comp_id: str
    sub_id: str
    password: str = field(repr=False)
    certified: Collection[str] | None

    def present_to(self, members: Members) -> Admission:
        """Ask the list of members to admit these credentials. Raises Refused."""
        return members.admit(self.comp_id, self.sub_id, self.password, self.certified)


def _read(path: Path) -> dict[str, Member]:
    try:
        tables = tomllib.loads(path.read_text(encoding="utf-8-sig"))
    except OSError as error:
        raise OperatorError(f"Cannot read the members in {path}: {error.strerror}.") from None
    except ValueError as error:
        # Keep only the line and the column from the error's text, which might quote a password.
        location = "".join(re.findall(r" \(at [\w, ]+\)$", str(error)))
        raise OperatorError(f"{path} is not valid TOML{location}.") from None
    return {comp_id: _member(path, comp_id, table) for comp_id, table in tables.items()}


def _member(path: Path, comp_id: str, table: object) -> Member:
    if not isinstance(table, dict) or not is_comp_id(comp_id):
        raise OperatorError(f"{path}: {comp_id!r} is not a member's table, such as [BANK].")
    settings = cast(dict[str, Any], table)
    # Check each setting that is given, and first the one that is required: the password, unless
    # there is a certificate. If it is missing, its value is None, which fails the check of types.
    required = "certificate" if settings.get("certificate") else "password"
    for name in (required, *settings):
        if name not in KINDS:
            raise OperatorError(
                f"{path}: [{comp_id}] has no setting {name}; there are {', '.join(KINDS)}. A CompID "
                'with a dot needs quotes: ["A.B"].'
            )
        value, (kind, advice) = settings.get(name), KINDS[name]
        if type(value) is not kind or (kind is int and cast(int, value) < 1):
            raise OperatorError(f"{path}: {name} of [{comp_id}] must be {advice}.")
    get = settings.get
    return Member(
        get("password", ""),
        get("reset-on-logon", False),
        get("rate"),
        get("microseconds", False),
        get("certificate", ""),
    )
