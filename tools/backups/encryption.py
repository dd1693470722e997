"""Encrypts backups to public keys, and decrypts them, in the age format (age-encryption.org).

The cryptography is pyrage's, an optional dependency. Whoever takes a backup has only public keys
and cannot read the result, so a backup is verified before it comes here. Decryption authenticates
the file piece by piece, so its output may be used only once `decrypt` has returned. No error
message quotes a secret key, or an invalid public key, which might be a secret key given by mistake.
"""

from base64 import b64decode, b64encode
from collections.abc import Sequence
from hashlib import sha256
from importlib import import_module
from pathlib import Path
from typing import Any, BinaryIO

from ...runtime.errors import OperatorError
from ...runtime.missing_packages import how_to_install
from ...runtime.replica.durable_files import create_private
from .manifest import UnusableBackup
from .remembered_keys import split_keys

SUFFIX = ".age"
MAGICS = (b"age-encryption.org/", b"-----BEGIN AGE ENCRYPTED FILE-----")
RSA_4096_CHARACTERS = 716
"""The length of a 4096-bit RSA public key in base64."""
PIECE_BYTES, TAG_BYTES, NONCE_BYTES = 64 * 1024, 16, 16


def _pyrage() -> Any:
    try:
        return import_module("pyrage")
    except ImportError:
        raise OperatorError(
            f"Encrypted backups need pyrage, which is not installed: {how_to_install('pyrage')}."
        ) from None


def parse_recipients(keys: Sequence[str]) -> list[Any]:
    """The recipients for these public keys. Raises OperatorError, also if pyrage is missing."""
    recipients: list[Any] = []
    for number, key in enumerate(split_keys(keys), 1):
        pyrage = _pyrage()
        kind = pyrage.ssh if key.startswith("ssh-") else pyrage.x25519
        try:
            recipients.append(kind.Recipient.from_str(key.strip()))
        except pyrage.RecipientError:
            if key.startswith("ssh-rsa ") and len(key.split(" ")[1]) > RSA_4096_CHARACTERS:
                raise OperatorError(
                    f"Key {number} to encrypt to is an RSA key of more than 4,096 bits, which pyrage "
                    "does not support: use a shorter one, an ssh-ed25519 key or an age key."
                ) from None
            raise OperatorError(
                f"Key {number} to encrypt to is not a public key: give one that begins with age1, "
                "as `age-keygen -y` prints it, or with ssh-ed25519 or ssh-rsa."
            ) from None
    return recipients


def encryption_text(keys: Sequence[str]) -> str:
    """Say whether a backup is encrypted, and to which public keys. An SSH key is named by its
    fingerprint, as `ssh-keygen -l` prints it.
    """
    return f"encrypted to {', '.join(map(_name_of, split_keys(keys)))}" if keys else "not encrypted"


def _name_of(key: str) -> str:
    if not key.startswith("ssh-"):
        return key.strip()
    kind, encoded, *_ = key.split()
    digest = sha256(b64decode(encoded)).digest()
    fingerprint = b64encode(digest).decode().rstrip("=")
    return f"{kind} SHA256:{fingerprint}"


def encrypt(source: Path, recipients: Sequence[Any]) -> Path:
    """Write the encrypted file next to the source, and return it. Raises OSError."""
    pyrage, target = _pyrage(), source.with_name(source.name + SUFFIX)
    try:
        with source.open("rb") as plain, create_private(target) as encrypted:
            pyrage.encrypt_io(plain, encrypted, list(recipients))
    except pyrage.EncryptError as error:
        raise OSError(0, f"encryption failed ({error})") from None
    # pyrage ignores an error in its last write, so check the file's size. The format is a header
    # whose last line begins with "--- ", a nonce, and the data with one tag for each piece.
    size = source.stat().st_size
    pieces = max(1, -(-size // PIECE_BYTES))  # Rounded up. An empty file has one piece too.
    payload_bytes = NONCE_BYTES + size + TAG_BYTES * pieces
    with target.open("rb") as encrypted:
        # This stops after the header's last line, so `tell` then gives the header's length.
        has_header = any(line.startswith(b"--- ") for line in encrypted)
        if not has_header or encrypted.tell() + payload_bytes != target.stat().st_size:
            raise OSError(0, "the encrypted file is incomplete")
    return target


def is_encrypted(start: bytes) -> bool:
    """Whether a file begins like an encrypted one. A pipe may have delivered only a few bytes."""
    return bool(start) and any(magic.startswith(start[: len(magic)]) for magic in MAGICS)


def decrypt(source: BinaryIO, target: BinaryIO, name: str, key_files: Sequence[Path]) -> None:
    """Decrypt the backup of this name. Raises OperatorError, and OSError if a file fails."""
    if not key_files:
        raise OperatorError(
            f"{name} is encrypted: name the file of its secret key with --identity. If the replica's "
            "directory is at hand, `leftfold backup --no-encryption` needs no key."
        )
    pyrage = _pyrage()
    identities = [identity for path in key_files for identity in _read_identities(path)]
    try:
        pyrage.decrypt_io(source, target, identities)
    except (pyrage.DecryptError, OSError) as error:
        # Only an error with an errno comes from the system. Any other is about the content.
        if isinstance(error, OSError) and error.errno:
            raise
        raise UnusableBackup(
            f"Cannot decrypt {name}: {str(error).lower()}. It is truncated or altered, or was "
            "encrypted to other keys: use another backup, or another --identity."
        ) from None


def _read_identities(path: Path) -> list[Any]:
    pyrage = _pyrage()
    try:
        content = path.read_bytes()
        if b"-----BEGIN PRIVATE KEY-----" in content:
            raise OperatorError(
                f"{path} holds a key in the format PKCS#8, which pyrage does not read: convert a copy "
                "with `ssh-keygen -p -N '' -f COPY`, or decrypt the backup with `age --decrypt` first."
            )
        if b"PRIVATE KEY-----" in content:
            return [pyrage.ssh.Identity.from_buffer(content)]
        lines = (line.strip() for line in content.decode("utf-8-sig").splitlines())
        keys = [line for line in lines if line and not line.startswith("#")]
        if keys:
            return [pyrage.x25519.Identity.from_str(key) for key in keys]
    except OSError as error:
        raise OperatorError(f"Cannot read the secret key in {path}: {error.strerror}.") from None
    except pyrage.IdentityError, UnicodeDecodeError:
        pass
    raise OperatorError(
        f"{path} holds no usable secret key: name a file that `age-keygen` wrote, or an SSH key "
        "without a passphrase."
    )
