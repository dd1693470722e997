"""The options of a replica's last start: the file `start.json` in its directory.

A replica that is started without one of these options takes it from here, so
`leftfold run APP --dir DIR` is enough. A standalone replica remembers only the options for backups
and history. No secret is stored, only the name of the token file, or the fact that there were
tokens. Removing the file makes the replica forget these options.
"""

import json
import os
from pathlib import Path
from typing import Any

import attrs
from attrs import frozen

from ..errors import OperatorError
from .config import ELECTION_MS, ReplicaConfig
from .durable_files import replace

START_NAME = "start.json"
IS_ELECTION_SET = "is_election_set"
"""A key in the file which says that an operator has set the election timeout. The value alone does
not show that, since releases up to 0.3.0 stored the default too."""
NEVER = "never"
BACKUP_OPTIONS = ("backup", "backup_every", "backup_keep", "backup_max_age")
RETENTION_OPTIONS = (*BACKUP_OPTIONS, "keep_history", "keep_before_release")


@frozen(kw_only=True)
class StartOptions:
    """The options that a replica remembers. Each is None if it was not given."""

    host: str | None = None
    port: int | None = None
    resp_port: int | None = None
    peer_address: str | None = None
    election_ms: int | None = None
    priority: int | None = None
    tls_certificate: str | None = None
    tls_key: str | None = None
    tls_authority: str | None = None
    insecure: bool | None = None
    token_file: str | None = None
    had_tokens: bool | None = None
    standalone_token_file: str | None = None
    """A standalone replica's token file, for an operator's commands on the same machine. The next
    start does not use it."""
    backup: str | None = None
    backup_every: str | None = None
    backup_keep: str | None = None
    backup_max_age: str | None = None
    keep_history: str | None = None
    keep_before_release: str | None = None

    @property
    def backup_location(self) -> str | None:
        """Where backups go, or None if none are taken."""
        return None if self.backup == NEVER else self.backup

    @property
    def retention(self) -> dict[str, str]:
        """The options in RETENTION_OPTIONS that are set, with their values."""
        return {name: value for name in RETENTION_OPTIONS if (value := getattr(self, name))}

    @classmethod
    def load(cls, directory: Path) -> StartOptions:
        """Read the options, or return empty options if the file is unusable.

        A start must use `read` instead, since it would otherwise forget that clients need a token.
        """
        try:
            return cls.read(directory)
        except OperatorError:
            return cls()

    @classmethod
    def read(cls, directory: Path) -> StartOptions:
        """Read the options of the last start; all None if there was none. Raises OperatorError."""
        path = directory / START_NAME
        if not os.path.exists(path):
            return cls()
        try:
            stored: dict[str, Any] = {**json.loads(path.read_text())}
        except (OSError, TypeError, ValueError) as error:
            reason = error.strerror if isinstance(error, OSError) else "it is damaged"
            raise OperatorError(
                f"Cannot read the options of the last start in {path}: {reason}. Remove the file, "
                "and give the replica's addresses, certificates and tokens again."
            ) from None
        known = {field.name for field in attrs.fields(cls)}
        stored["election_ms"] = chosen_election_ms(stored) or None
        return cls(**{name: value for name, value in stored.items() if name in known})

    def or_else(self, previous: StartOptions) -> StartOptions:
        """Return these options, with any that are not set taken from `previous`.

        If `backup` is set, the other options for backups start afresh, so that removing a maximum
        age takes effect.
        """
        current, fallback = attrs.asdict(self), attrs.asdict(previous)
        if self.backup is not None:
            fallback |= dict.fromkeys(BACKUP_OPTIONS)
        return StartOptions(
            **{name: fallback[name] if value is None else value for name, value in current.items()}
        )


def chosen_election_ms(fields: dict[str, Any]) -> int:
    """Return the election timeout that an operator has set, or 0 if none has. `fields` is the JSON
    of stored options, or of a list of members."""
    election_ms: int = fields.get("election_ms", 0)
    # Without the key, only a value other than the default can have come from an operator.
    is_set = fields.get(IS_ELECTION_SET, election_ms != ELECTION_MS)
    return election_ms if is_set else 0


def save(config: ReplicaConfig) -> None:
    """Write the options of this start, if there are any to remember. Raises OSError."""
    fields: dict[str, Any] = {**config.retention_options}
    if config.peer_address:
        fields = _member_fields(config) | fields
    elif config.token_file:
        fields["standalone_token_file"] = _absolute(config.token_file)
    path = config.directory / START_NAME
    content = (json.dumps(fields, indent=2) + "\n").encode()
    if not fields and not path.exists():
        return
    # Write only if the content has changed, so that a full disk does not prevent a start.
    if not path.exists() or path.read_bytes() != content:
        replace(path, content)


def _member_fields(config: ReplicaConfig) -> dict[str, Any]:
    """Return the options that only a member of a cluster remembers, as far as they are set."""
    options = StartOptions(
        host=config.host,
        port=config.port,
        resp_port=config.resp_port,
        peer_address=config.peer_address,
        election_ms=config.election_ms or None,
        priority=config.priority or None,
        tls_certificate=_absolute(config.tls_certificate),
        tls_key=_absolute(config.tls_key),
        tls_authority=_absolute(config.tls_authority),
        insecure=config.insecure or None,
        token_file=_absolute(config.token_file),
        had_tokens=bool(config.tokens or config.file_tokens),
    )
    fields = {name: value for name, value in attrs.asdict(options).items() if value is not None}
    if config.election_ms:
        fields[IS_ELECTION_SET] = True
    return fields


def _absolute(path: str) -> str | None:
    return str(Path(path).absolute()) if path else None
