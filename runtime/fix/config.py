"""The options and limits of one acceptor, the process that members connect to with FIX. None of
them can change a command's reply."""

import re
from pathlib import Path

from attrs import field, frozen

from ..client.transport.credentials import Credentials
from ..errors import OperatorError
from ..replica.host_address import is_loopback

DEFAULT_FIX_PORT = 9878
MESSAGE_LOG_DAYS = 30.0
is_comp_id = re.compile(r"[!-~]([ -~]{0,62}[!-~])?").fullmatch


@frozen(kw_only=True)
class FixLimits:
    """Limits on the resources that one member, or a connection that has not logged on, may use."""

    connections_max: int = 10_000
    strangers_max: int = 256
    """The most connections that have not logged on. Beyond this, a new one displaces the oldest."""
    logon_s: float = 10.0
    messages_per_s_max: int = 5_000
    """Above this rate a member is served more slowly. It may send a second's worth at once."""
    waiting_max: int = 1_024
    """The most messages of one member that may wait for the cluster. At this limit, its socket is
    not read."""
    unread_bytes_max: int = 8 << 20
    unread_s: float = 30.0
    """How long a member may leave its output unread. A member is disconnected after this time, or
    once more than `unread_bytes_max` wait for it."""


@frozen(kw_only=True)
class FixConfig:
    """The options of an acceptor. Creating it raises OperatorError for a combination that is unsafe
    or incomplete."""

    connect: str
    comp_id: str
    host: str = "127.0.0.1"
    port: int = DEFAULT_FIX_PORT
    members: Path | None = None
    dictionary: Path | None = None
    grace_s: float = 5.0
    tls_certificate: str = ""
    tls_key: str = ""
    tls_client_authority: str = ""
    insecure: bool = False
    message_log: Path | None = None
    message_log_days: float = MESSAGE_LOG_DAYS
    credentials: Credentials = field(factory=Credentials)
    limits: FixLimits = FixLimits()

    def __attrs_post_init__(self) -> None:
        if not is_comp_id(self.comp_id):
            raise OperatorError("--comp-id takes 1 to 64 printable ASCII characters.")
        if bool(self.tls_certificate) != bool(self.tls_key):
            raise OperatorError("TLS needs two files: give --tls-certificate and --tls-key.")
        if self.tls_client_authority and not self.tls_certificate:
            raise OperatorError("--tls-client-authority needs --tls-certificate and --tls-key.")
        if is_loopback(self.host):
            return
        if self.members is None:
            raise OperatorError(
                f"{self.host} can be reached from other machines, and anybody could log on: list "
                "the members and their passwords in a file, and give --members."
            )
        if not (self.tls_certificate or self.insecure):
            raise OperatorError(
                f"{self.host} can be reached from other machines, and without a certificate anybody "
                "in between could read passwords and orders: give --tls-certificate and --tls-key, "
                "or pass --insecure-i-know."
            )
