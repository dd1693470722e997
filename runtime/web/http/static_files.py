"""The application's own pages: the files below one directory, and nothing else.

Each request checks the file, so a page that was just saved appears at the next reload. The ETag
depends on the content alone, so it is the same on every web server.
"""

import gzip
import mimetypes
import threading
import time
from collections import OrderedDict
from hashlib import blake2b
from http import HTTPStatus
from pathlib import Path
from urllib.parse import unquote

from attrs import define, field, frozen

INDEX = "index.html"
WELL_KNOWN = ".well-known"
DEPTH_MAX = 256
"""The most segments in a path. The time to resolve a path grows with the square of its depth."""
CACHE_BYTES_MAX = 96 << 20
COMPRESSED_BYTES_MIN = 512
SETTLED_NS = 1_000_000_000
"""A file is cached only once it has been unchanged for this long."""
TYPES = {
    ".js": "text/javascript; charset=utf-8",
    ".mjs": "text/javascript; charset=utf-8",
    ".html": "text/html; charset=utf-8",
    ".css": "text/css; charset=utf-8",
    ".json": "application/json",
    ".svg": "image/svg+xml",
    ".txt": "text/plain; charset=utf-8",
    ".wasm": "application/wasm",
    ".webmanifest": "application/manifest+json",
}


@frozen
class Page:
    """An answer to GET."""

    status: HTTPStatus
    body: bytes
    kind: str = "text/plain; charset=utf-8"
    etag: str = ""
    gzipped: bytes = b""
    """Empty if compression is not worth it."""

    @property
    def size(self) -> int:
        """The page's size in the cache."""
        return len(self.body) + len(self.gzipped)


def not_found(reason: str) -> Page:
    """A 404 page with the reason."""
    return Page(HTTPStatus.NOT_FOUND, reason.encode())


@define(eq=False)
class StaticFiles:
    """The files of one directory. `read` blocks, and may be called from several threads."""

    directory: Path
    bytes_max: int
    _cache: OrderedDict[Path, tuple[tuple[int, int, int], Page]] = field(
        factory=OrderedDict[Path, tuple[tuple[int, int, int], Page]], init=False
    )
    """The pair (stamp, page) of each cached file, oldest first. A *stamp* is the file's inode, size
    and change time."""
    _cached_bytes: int = field(default=0, init=False)
    _lock: threading.Lock = field(factory=threading.Lock, init=False)

    def read(self, path: str) -> Page:
        """The file that a path of a URL names. Links that lead out of the directory are not
        followed, and names that begin with a dot are not served, except for /.well-known."""
        parts = [part for part in unquote(path).split("/") if part]
        checked = parts[1:] if parts[:1] == [WELL_KNOWN] else parts
        if len(parts) > DEPTH_MAX or any(part.startswith(".") or "\0" in part for part in checked):
            return not_found("There is no such page.")
        try:
            root = self.directory.resolve()
            file = root.joinpath(*parts).resolve()
            is_directory = file.is_dir() and file.is_relative_to(root)
            if is_directory:
                file = (file / INDEX).resolve()
            if not (file.is_relative_to(root) and file.is_file()):
                return not_found("There is no such page.")
            # A directory's relative links need the slash.
            if is_directory and not path.endswith("/"):
                return Page(HTTPStatus.PERMANENT_REDIRECT, b"")
            if file.stat().st_size > self.bytes_max:
                return Page(HTTPStatus.SERVICE_UNAVAILABLE, b"The file is too large to be served.")
            return self._page(file)
        except OSError:
            return not_found("The page cannot be read.")

    def _page(self, file: Path) -> Page:
        status = file.stat()
        stamp = status.st_ino, status.st_size, status.st_ctime_ns
        cached_stamp, page = self._cache.get(file, (None, None))
        if page is not None and cached_stamp == stamp:
            return page
        body = file.read_bytes()
        kind = TYPES.get(file.suffix) or mimetypes.guess_type(file.name)[0]
        is_compressible = len(body) >= COMPRESSED_BYTES_MIN and file.suffix in TYPES
        page = Page(
            HTTPStatus.OK,
            body,
            kind or "application/octet-stream",
            blake2b(body, digest_size=12).hexdigest(),
            gzip.compress(body, 6, mtime=0) if is_compressible else b"",
        )
        # Cache only a file that has not just changed. One that changes twice within one tick of its
        # clock keeps its stamp.
        if time.time_ns() - status.st_ctime_ns > SETTLED_NS:
            self._keep(file, stamp, page)
        return page

    def _keep(self, file: Path, stamp: tuple[int, int, int], page: Page) -> None:
        with self._lock:
            if file in self._cache:
                _, replaced = self._cache.pop(file)
                self._cached_bytes -= replaced.size
            self._cache[file] = stamp, page
            self._cached_bytes += page.size
            while self._cached_bytes > CACHE_BYTES_MAX:
                _, (_, oldest) = self._cache.popitem(last=False)
                self._cached_bytes -= oldest.size
