"""Where a series of backups is kept: a folder, or s3://BUCKET/PREFIX.

A file is listed only when it is complete, and `put` returns only after reading the file back. Every
failure is an OperatorError. The S3 endpoint, credentials and retries are left to boto3, which reads
AWS_ENDPOINT_URL, AWS_ACCESS_KEY_ID and its other usual sources.
"""

import base64
import hashlib
import os
import re
import shutil
from collections.abc import Container, Generator
from contextlib import closing, contextmanager, suppress
from importlib import import_module
from importlib.util import find_spec
from pathlib import Path
from typing import Any, BinaryIO, NamedTuple, Protocol

from attrs import frozen

from ...runtime.errors import OperatorError
from ...runtime.missing_packages import how_to_install
from ...runtime.redaction import redact
from ...runtime.replica.durable_files import PRIVATE_FILE, create_directory, sync_directory
from ..replicas.lasting_path import lasting_path
from ..replicas.temporary_directory import sibling_directory

S3 = "s3://"
DIRECTORY_BUCKET = "--x-s3"
"""How the names of Amazon's directory buckets end. They refuse Content-MD5, and have no Object Lock."""
CHUNK_BYTES = 1 << 20
WRITING = "writing"
"""How the name of a scratch directory ends, in which a backup is written before it is renamed."""
LOCKED_CODE = re.compile(r"ObjectLocked|UnderRetention|RetentionPolicy")
LOCKED_MESSAGE = re.compile(
    r"object (is )?lock|WORM protected|legal hold|under retention|retention (policy|period)",
    re.IGNORECASE,
)
"""Services have no common error code for an object that may not be deleted yet. These are phrases,
since a single word may be part of the name of a bucket, a user or a policy."""
KEYS_REMEDY = (
    "Check the bucket's name, AWS_ENDPOINT_URL, AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY."
)
REMEDIES = {
    "InvalidObjectState": "The backup has been archived: have the service restore that object first.",
    "AccessDenied": f"The keys need permission to list, read, write and delete there. {KEYS_REMEDY}",
}
"""The advice for each of the service's error codes."""


class Owner(NamedTuple):
    """The user and the group of a file."""

    user: int
    group: int


def owner_to_serve(directory: Path) -> Owner | None:
    """Return the user who should own the backups of the replica in this directory, if root takes
    them. That user could not read root's files."""
    with suppress(OSError):  # Reading the replica will say what is wrong.
        info = directory.stat()
        if os.geteuid() == 0 and info.st_uid != 0:
            return Owner(info.st_uid, info.st_gid)
    return None


class Store(Protocol):
    """A flat collection of files, addressed by name."""

    def sizes(self) -> dict[str, int]:
        """The size of each file."""
        ...

    def put(self, source: Path, name: str) -> None:
        """Store a file durably, and verify it."""
        ...

    def get(self, name: str, scratch: Path) -> Path:
        """A local file with this content, which may be created in the directory `scratch`."""
        ...

    def remove(self, name: str) -> bool:
        """Remove a file, unless another writer already has. False if the store still locks it."""
        ...

    def remove_unfinished(self, before_s: float) -> None:
        """Remove what writers that began before this time have left when they were killed."""
        ...


def require_store(location: str) -> None:
    """Raise OperatorError if this is not a valid store, without contacting it."""
    if location.startswith(S3):
        if redact(location) != location:
            raise OperatorError(
                "Write s3://BUCKET/PREFIX without keys: they belong in AWS_ACCESS_KEY_ID and "
                "AWS_SECRET_ACCESS_KEY."
            )
        if find_spec("boto3") is None:
            raise OperatorError(
                f"Backups in S3 need boto3, which is not installed: {how_to_install('boto3')}."
            )
    elif "://" in location or location in ("", "-") or location.endswith((".tar", ".tar.age")):
        raise OperatorError(
            f"{redact(location)!r} cannot hold a series of backups: name a folder, or "
            "s3://BUCKET/PREFIX."
        )


def open_store(location: str, owner: Owner | None = None) -> Store:
    """Open the store at this location. In a folder, new files go to `owner`."""
    require_store(location)
    if not location.startswith(S3):
        return Folder(lasting_path(Path(location)), owner)
    bucket, _, prefix = location.removeprefix(S3).partition("/")
    return Bucket(bucket, f"{prefix.strip('/')}/".lstrip("/"))


@frozen
class Folder:
    """A store in a directory, which is created with the first file."""

    path: Path
    owner: Owner | None = None

    def sizes(self) -> dict[str, int]:
        """The size of each file."""
        sizes: dict[str, int] = {}
        with self._errors():
            for path in self.path.iterdir() if self.path.exists() else ():
                try:
                    sizes[path.name] = path.stat().st_size
                except FileNotFoundError:  # Another replica has just expired it.
                    continue
        return sizes

    def put(self, source: Path, name: str) -> None:
        """Copy, sync, compare, and rename."""
        # Abandoned scratch directories are recognized by their locks, which are invisible to other
        # machines that share this folder. So each machine uses its own name, and cleans up only its
        # own.
        writer = self.path / os.uname().nodename
        with self._errors():
            is_new = not self.path.exists()
            create_directory(self.path, private=True)
            if is_new and self.owner:
                with suppress(OSError):  # A network folder may not let root give files away.
                    os.lchown(self.path, *self.owner)
            with sibling_directory(writer, WRITING) as scratch:
                (scratch / name).touch(PRIVATE_FILE)
                shutil.copyfile(source, scratch / name)
                with (scratch / name).open("rb") as copy:
                    if self.owner:
                        with suppress(OSError):
                            os.fchown(copy.fileno(), *self.owner)
                    os.fsync(copy.fileno())
                    # Drop the copy from the page cache, so that the comparison reads the disk.
                    os.posix_fadvise(copy.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
                    if _differs(source, copy):
                        raise _altered(str(self.path))
                (scratch / name).rename(self.path / name)
            sync_directory(self.path)

    def get(self, name: str, scratch: Path) -> Path:
        """The file itself."""
        return self.path / name

    def remove(self, name: str) -> bool:
        """Remove a file."""
        with self._errors():
            (self.path / name).unlink(missing_ok=True)
        return True

    def remove_unfinished(self, before_s: float) -> None:
        """Remove unfinished backups by their age, since their writer's machine may never come back,
        or never write again."""
        with self._errors():
            for path in self.path.glob(f".*.[0-9]*.{WRITING}"):
                with suppress(FileNotFoundError):  # The backup's writer may have just finished.
                    if path.stat().st_mtime < before_s:
                        shutil.rmtree(path)

    @contextmanager
    def _errors(self) -> Generator[None]:
        try:
            yield
        except OSError as error:
            raise OperatorError(
                f"Cannot use {self.path} for backups: {error.strerror}. It must be a writable "
                "folder with enough free space."
            ) from None


@frozen
class Bucket:
    """A store in an S3-compatible service."""

    bucket: str
    prefix: str
    """What precedes each name in an object's key. It is empty, or ends with a slash."""

    def sizes(self) -> dict[str, int]:
        """The size of each object."""
        with self._client() as client:
            pages = client.get_paginator("list_objects_v2").paginate(
                Bucket=self.bucket, Prefix=self.prefix, Delimiter="/"
            )
            return {
                item["Key"].removeprefix(self.prefix): item["Size"]
                for page in pages
                for item in page.get("Contents", ())
            }

    def put(self, source: Path, name: str) -> None:
        """Upload, download, and compare."""
        with self._client() as client:
            client.upload_file(str(source), self.bucket, self.prefix + name)
            stored = client.get_object(Bucket=self.bucket, Key=self.prefix + name)
            with closing(stored["Body"]) as copy:
                if not _differs(source, copy):
                    return
        # The object is damaged, and must not stay in the series.
        is_removed = False
        with suppress(OperatorError):  # Report the damage, rather than a failure to remove it.
            is_removed = self.remove(name)
        if is_removed:
            raise _altered(S3 + self.bucket)
        raise OperatorError(
            f"{self._location(name)} reads back differently, and cannot be removed: check that "
            "storage, and remove the object, which would pass for a good backup."
        )

    def get(self, name: str, scratch: Path) -> Path:
        """Download an object."""
        with self._client(name) as client:
            client.download_file(self.bucket, self.prefix + name, str(scratch / name))
        return scratch / name

    def remove(self, name: str) -> bool:
        """Remove an object. A bucket with versions only hides it, even under Object Lock."""
        with self._client(name) as client:
            try:
                client.delete_object(Bucket=self.bucket, Key=self.prefix + name)
            except client.exceptions.ClientError as error:
                code, message = _refusal(error)
                # The message may quote the object's key, whose words must not count.
                message = message.replace(self.prefix + name, "")
                if LOCKED_CODE.search(code) or LOCKED_MESSAGE.search(message):
                    return False
                raise
        return True

    def remove_unfinished(self, before_s: float) -> None:
        """Do nothing: an interrupted upload is not an object, and removing it takes a lifecycle
        rule of the bucket."""

    def _location(self, name: str) -> str:
        return f"{S3}{self.bucket}/{self.prefix}{name}"

    @contextmanager
    def _client(self, name: str = "") -> Generator[Any]:
        """A new client each time, so that renewed credentials take effect without a restart.
        `name` is the object that an error should name."""
        boto3, errors = import_module("boto3"), import_module("botocore.exceptions")
        failures: tuple[type[Exception], ...] = (
            errors.BotoCoreError,
            errors.ClientError,
            boto3.exceptions.Boto3Error,
            ValueError,
        )
        try:
            session = import_module("botocore.session").get_session()
            config = _s3_config(session.get_scoped_config())
            with closing(
                boto3.Session(botocore_session=session).client("s3", config=config)
            ) as client:
                if not self.bucket.endswith(DIRECTORY_BUCKET):
                    for upload in ("PutObject", "UploadPart"):
                        client.meta.events.register(f"before-parameter-build.s3.{upload}", _add_md5)
                yield client
        except failures as error:
            reason = redact(" ".join(str(error).split()).rstrip("."))
            remedy = REMEDIES.get(_refusal(error)[0], KEYS_REMEDY)
            raise OperatorError(f"Cannot use {self._location(name)}: {reason}. {remedy}") from None


def _refusal(error: Exception) -> tuple[str, str]:
    """The service's error code and message; empty if it gave none."""
    fields = (getattr(error, "response", None) or dict[str, Any]()).get("Error", {})
    return fields.get("Code") or "", fields.get("Message") or ""


def _s3_config(profile: Container[str]) -> Any:
    """Turn off the checksums that boto3 adds since 1.36, which many non-Amazon services reject.

    `put` compares the whole file anyway. A user's own variable or profile takes precedence.
    """
    config_class = import_module("botocore.config").Config
    settings: dict[str, str] = {}
    for option in ("request_checksum_calculation", "response_checksum_validation"):
        if option not in config_class.OPTION_DEFAULTS:  # This boto3 is too old to add them.
            continue
        is_set_by_user = option in profile or f"AWS_{option.upper()}" in os.environ
        if not is_set_by_user:
            settings[option] = "when_required"
    return config_class(**settings)


def _add_md5(params: dict[str, Any], **_: object) -> None:
    """Add an MD5 checksum to an upload. A bucket with Object Lock refuses an upload without a
    checksum, and MD5 is the most widely supported.
    """
    body, digest = params["Body"], hashlib.md5(usedforsecurity=False)
    start = body.tell()
    while chunk := body.read(CHUNK_BYTES):
        digest.update(chunk)
    body.seek(start)
    params["ContentMD5"] = base64.b64encode(digest.digest()).decode()


def _differs(source: Path, copy: BinaryIO) -> bool:
    digest = hashlib.sha256()
    while chunk := copy.read(CHUNK_BYTES):
        digest.update(chunk)
    with source.open("rb") as original:
        return hashlib.file_digest(original, "sha256").digest() != digest.digest()


def _altered(location: str) -> OperatorError:
    return OperatorError(
        f"The backup reads back differently from {location}, and was removed: check that storage."
    )
