"""How a replica without TLS shows a client that it is a member, before it is given the token.

The client sends a HELLO with a *challenge* in place of its token, the replica answers with a PROOF,
and the client sends its real HELLO. Both messages are HMACs of a fresh nonce, under a key made of:

- the token, so only one who has it already can answer;
- the cluster's id, which the client got from a replica that it trusts, and does not send with the
  challenge. Without it, a stranger cannot test guesses of the token against the challenge;
- the address that was dialed, so a stranger cannot have a member at another address answer.

Web pages are told the cluster's id, so a stranger who can also open a page can test guesses. Only a
random token withstands that; members share no other secret that could take the id's place.

A replica answers only a valid challenge. This does not stop one who can read or redirect the traffic
to a member; that takes TLS.
"""

import hmac

from attrs import field, frozen

MARK = b"\xff"
"""Begins a challenge. No token does, since tokens are UTF-8."""
NONCE_BYTES = 16


@frozen
class ProofKey:
    """What a client and the member at one address have in common."""

    token: str = field(repr=False)
    cluster_id: bytes
    address: str

    def challenge(self, nonce: bytes) -> bytes:
        """What the client sends."""
        assert len(nonce) == NONCE_BYTES
        return MARK + nonce + self._signature(b"client", nonce)

    def proof(self, challenge: bytes) -> bytes | None:
        """What the member answers; None unless the challenge was made with this key."""
        nonce = challenge[len(MARK) :][:NONCE_BYTES]
        if not hmac.compare_digest(challenge, self.challenge(nonce)):
            return None
        return self._signature(b"member", nonce)

    def _signature(self, sender: bytes, nonce: bytes) -> bytes:
        key = self.cluster_id + self.token.encode()
        return hmac.digest(key, sender + nonce + self.address.encode(), "sha256")
