"""How a connection begins. No I/O; the clients, the web server and the tools all use it.

A token goes only to an address that the user gave, or to a peer that has shown that it is a member:
with its certificate, or without TLS, by answering a challenge (runtime/protocol/member_proof.py).
A replica that needs no token welcomes the client without either.

A challenge rests on a *secret*, which the client gets from a replica to which it has already sent
its token. At an untrusted address, the client sends the challenge instead of the token, and the
token follows once the peer has answered with the right *proof*.
"""

import hmac
import secrets

from attrs import define, field

from ...protocol import client_frames as frames
from ...protocol.member_proof import NONCE_BYTES, Secret
from ...replica.host_address import address_text

BAD_TOKEN = 15
"""The code of ERROR with which a replica refuses a token, or a challenge that it cannot answer."""
OTHER_USER = 19
"""The code with which a replica without tokens refuses a process of another user."""
UNPROVEN = "the token was not sent, since this replica has not proved that it knows the token too"


@define(eq=False)
class Trust:
    """How a client recognizes members. Only a replica that was sent the token can change it."""

    secret: Secret | None = field(default=None, init=False)


@define(eq=False)
class Greeting:
    """The first frames of one connection, and what it then teaches the client about the members."""

    cluster_id: bytes = frames.ANY_CLUSTER
    token: str = field(default="", repr=False)
    untrusted: tuple[str, int] | None = None
    """The address that was dialed, unless the user gave it or TLS verifies it."""
    trust: Trust = field(factory=Trust)
    _is_challenging: bool = field(default=False, init=False)
    _awaited_proof: bytes | None = field(default=None, init=False, repr=False)
    _has_sent_token: bool = field(default=False, init=False)
    _offered: Secret | None = field(default=None, init=False)
    """The secret that this connection's replica has sent."""

    def begin(self) -> bytes:
        """Return the bytes to send as soon as the socket is connected."""
        if not self.token:
            return frames.greeting(self.cluster_id, reads_queued=True)
        if self.untrusted is None:
            return self._with_token()
        self._is_challenging = True
        secret = self.trust.secret
        if secret is None:  # No challenge is possible, so only a replica without tokens will do.
            return frames.greeting(reads_queued=True)
        address = address_text(self.untrusted)
        nonce = secrets.token_bytes(NONCE_BYTES)
        self._awaited_proof = secret.proof(nonce, address)
        return frames.greeting(
            frames.ANY_CLUSTER, secret.challenge(nonce, address), reads_queued=True
        )

    def answer(self, frame: frames.Frame) -> bytes:
        """Return what to send in reply to a frame, which is usually nothing. Raises ProtocolError
        if the peer has failed the challenge."""
        if self._has_sent_token:
            self._learn(frame)
        if not self._is_challenging:
            return b""
        match frame:
            case frames.Proof() if self._is_proven_by(frame):
                self._is_challenging = False
                return self._with_token()
            case frames.Welcome() if frame.cluster_id == self.cluster_id:  # It needs no token.
                self._is_challenging = False
                return b""
            case frames.Welcome():
                raise frames.ProtocolError("it belongs to another cluster")
            case frames.Error() if frame.code != BAD_TOKEN:
                return b""  # The error is not about the challenge, so the caller handles it.
            case _:
                raise frames.ProtocolError(UNPROVEN)

    def _with_token(self) -> bytes:
        self._has_sent_token = True
        return frames.greeting(self.cluster_id, self.token, reads_secret=True, reads_queued=True)

    def _is_proven_by(self, proof: frames.Proof) -> bool:
        awaited = self._awaited_proof
        return awaited is not None and hmac.compare_digest(proof.signature, awaited)

    def _learn(self, frame: frames.Frame) -> None:
        """Keep the secret with which the client can later challenge other members."""
        trust = self.trust
        if isinstance(frame, Secret):
            self._offered = frame
            trust.secret = trust.secret or frame
        # Replace the secret only once this replica names a leader. A new member that has reached no
        # leader may not have given anyone its key yet.
        elif isinstance(frame, frames.Roster) and frame.leader and self._offered is not None:
            trust.secret = self._offered
