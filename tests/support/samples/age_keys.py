"""Keys for encrypted backups."""

from pathlib import Path


def new_key(path: Path) -> str:
    """Write a secret key as `age-keygen` does, and return its public key."""
    from pyrage import x25519

    identity = x25519.Identity.generate()
    path.write_text(f"# public key: {identity.to_public()}\n{identity}\n")
    return str(identity.to_public())
