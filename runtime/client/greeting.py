"""How a connection begins. No I/O; the clients, the web server and the tools all use it.

A token goes only to an address that the user gave, or to a peer that has shown that it is a member:
with its certificate, or without TLS, by answering a challenge (runtime/protocol/member_proof.py).
A replica that needs no token welcomes the challenge like any other HELLO.
"""

import hmac
import os

from attrs import define, field

from ..protocol import client_frames as frames
from ..protocol.member_proof import NONCE_BYTES, ProofKey
from ..replica.host_address import address_text

BAD_TOKEN = 15
"""The code of ERROR with which a replica refuses a token, or a challenge that it cannot answer."""
UNPROVEN = (
    "it has not shown that it is a member that knows the token, and so was not sent it; if it is a "
    "member of release 0.3.0 or earlier, give its address too, or use TLS"
)


@define(eq=False)
class Greeting:
    """The first frames of one connection."""

    cluster_id: bytes = frames.ANY_CLUSTER
    token: str = field(default="", repr=False)
    untrusted: tuple[str, int] | None = None
    """The address that was dialed, unless the user gave it or TLS verifies it."""
    _awaited_proof: bytes | None = field(default=None, init=False, repr=False)

    def begin(self) -> bytes:
        """What to send as soon as the socket is connected."""
        if self.untrusted is None or not self.token:
            return frames.greeting(self.cluster_id, self.token)
        key = ProofKey(self.token, self.cluster_id, address_text(self.untrusted))
        challenge = key.challenge(os.urandom(NONCE_BYTES))
        self._awaited_proof = key.proof(challenge)
        return frames.greeting(frames.ANY_CLUSTER, challenge)

    def answer(self, frame: frames.Frame) -> bytes:
        """What to send in return for a frame, which is usually nothing. Raises ProtocolError if the
        peer has failed the challenge."""
        if self._awaited_proof is None:
            return b""
        match frame:
            case frames.Proof() if hmac.compare_digest(frame.signature, self._awaited_proof):
                self._awaited_proof = None
                return frames.greeting(self.cluster_id, self.token)
            case frames.Welcome() if frame.cluster_id == self.cluster_id:
                self._awaited_proof = None
                return b""
            case frames.Welcome():
                raise frames.ProtocolError("it belongs to another cluster")
            case frames.Error() if frame.code != BAD_TOKEN:
                return b""
            case _:
                raise frames.ProtocolError(UNPROVEN)
