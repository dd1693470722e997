"""Errors in the core that are not our own bugs.

    RaftError
    ├── ConfigurationError   the operator's configuration contradicts itself
    ├── StateLost            the recovered state lacks something that was promised to be durable
    ├── ProtocolViolation    a peer sent what no correct replica can send
    └── ConfigurationUnreadable   a configuration in the log has a newer version, or is malformed

All of them are fatal to the replica. Our own bugs are `assert`s. "Not leader", "full" and an
invalid membership change are return values, not errors.
"""


class RaftError(Exception):
    """The core cannot continue."""


class ConfigurationError(RaftError):
    """The configuration contradicts itself; the message says where."""


class StateLost(RaftError):
    """The recovered log does not reach as far as the recovered commit index."""


class ProtocolViolation(RaftError):
    """A peer's message contradicts what Raft guarantees; one of the two replicas is wrong."""


class ConfigurationUnreadable(RaftError):
    """The membership is encoded in a form that this program cannot read."""
