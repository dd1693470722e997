"""How a replica without TLS shows a client that it is a member, before it is given the token.

A *token* is the client's password. Clients learn the addresses of other members from the cluster,
but another program may have taken over such an address, and must not be given the token.

Each member draws a random *key*, and members exchange all the keys that they know when they link.
A member that has accepted a client's token sends it a *secret*: the HMAC of that token under its key.
Every member can compute the same secret, and a client with another token cannot.

At an address that it has only learned, the client sends a HELLO with a *challenge* in place of its
token. The replica answers with a PROOF, and the client then sends its real HELLO. The challenge and
the proof are HMACs under the secret. They cover a fresh nonce, so neither can be reused, and the
address that was dialed, so an impostor cannot have a member at another address answer. No key is
ever sent to a client, and without the key, nothing here can test a guess of a token.

This does not stop someone who can read or redirect the traffic, or pose as a replica to the members.
That takes TLS.
"""

import hmac
import secrets
from collections.abc import Iterable

from attrs import define, field, frozen

MARK = b"\xff"
"""The first byte of a challenge. No token begins with it, since tokens are UTF-8."""
KEY_BYTES = 32
KEY_ID_BYTES = 8
NONCE_BYTES = 16
KEYS_MAX = 64
"""The most keys that a member keeps. A client's secret thus stays valid until about this many new
members have joined, even if the client never reconnects."""


@frozen
class Secret:
    """A secret that the members share with all clients of one token."""

    key_id: bytes
    value: bytes = field(repr=False)

    def challenge(self, nonce: bytes, address: str) -> bytes:
        """Return the challenge that a client sends to this address."""
        assert len(nonce) == NONCE_BYTES
        signature = _sign(self.value, b"client" + nonce + address.encode())
        return MARK + self.key_id + nonce + signature

    def proof(self, nonce: bytes, address: str) -> bytes:
        """Return the proof with which the member at this address answers."""
        return _sign(self.value, b"member" + nonce + address.encode())


@define
class MemberKeys:
    """The keys that one member knows, by id. The member's own key is the first."""

    _keys: dict[bytes, bytes] = field(repr=False)

    @classmethod
    def decode(cls, encoded: bytes = b"") -> MemberKeys:
        """Return the keys that `encode` wrote, or a new key if there are none."""
        return cls(_by_id(encoded) or _by_id(secrets.token_bytes(KEY_BYTES)))

    def encode(self) -> bytes:
        """Encode all keys, for the other members and for the disk."""
        return b"".join(self._keys.values())

    def merge(self, encoded: bytes) -> bool:
        """Add the keys of another member, and return whether any was new."""
        if _by_id(encoded).keys() <= self._keys.keys():
            return False
        # Only the first KEYS_MAX are kept. So the own key goes first, and then the received ones.
        received = b"".join(_by_id(encoded).values())
        self._keys = _by_id(self._own + received + self.encode())
        return True

    def secret_for(self, token: str) -> Secret:
        """Return what to send a client whose token has been accepted."""
        return _secret(self._own, token)

    def answer(self, challenge: bytes, tokens: Iterable[str], address: str) -> bytes | None:
        """Return the proof for the member at this address. Return None unless the challenge was
        made for that address, by a client with one of these tokens."""
        fields = challenge.removeprefix(MARK)
        key = self._keys.get(fields[:KEY_ID_BYTES])
        if key is None:
            return None
        nonce = fields[KEY_ID_BYTES : KEY_ID_BYTES + NONCE_BYTES]
        for token in tokens:
            secret = _secret(key, token)
            if hmac.compare_digest(challenge, secret.challenge(nonce, address)):
                return secret.proof(nonce, address)
        return None

    @property
    def _own(self) -> bytes:
        return next(iter(self._keys.values()))


def _by_id(encoded: bytes) -> dict[bytes, bytes]:
    """Return the first KEYS_MAX distinct keys. An incomplete one at the end is ignored."""
    ends = range(KEY_BYTES, len(encoded) + 1, KEY_BYTES)
    keys = list(dict.fromkeys(encoded[end - KEY_BYTES : end] for end in ends))
    return {_id_of(key): key for key in keys[:KEYS_MAX]}


def _id_of(key: bytes) -> bytes:
    return _sign(key, b"id")[:KEY_ID_BYTES]


def _secret(key: bytes, token: str) -> Secret:
    return Secret(_id_of(key), _sign(key, b"token" + token.encode()))


def _sign(key: bytes, message: bytes) -> bytes:
    return hmac.digest(key, message, "sha256")
