"""The response for a file: whole, compressed, in part, or not at all if the client has it. No I/O."""

import re
from http import HTTPStatus

from ..wire.http_messages import Request, Response
from .static_files import Page

ONE_RANGE = re.compile(r"bytes=(?P<first>[0-9]{0,19})-(?P<last>[0-9]{0,19})", re.IGNORECASE)
REVALIDATE = "no-cache"


def file_response(request: Request, page: Page) -> Response:
    """The page in the form that the request's headers ask for."""
    if not page.etag:
        return Response(page.status, page.body, page.kind, None, REVALIDATE)
    etag = f'"{page.etag}"'
    headers = {"ETag": etag, "Accept-Ranges": "bytes"}
    if page.gzipped:  # The tag is weak, since it stands for both encodings.
        headers |= {"ETag": f"W/{etag}", "Vary": "Accept-Encoding"}
    cached = request.header_list("If-None-Match")
    if cached == "*" or etag in cached:
        return Response(HTTPStatus.NOT_MODIFIED, b"", page.kind, headers, REVALIDATE)
    if request.method == "GET" and request.headers.get("If-Range", etag) == etag:
        span = _span(request.headers.get("Range", ""), len(page.body))
        if span is not None:
            return _part(page, span, headers)
    body = page.body
    if page.gzipped and _accepts_gzip(request.header_list("Accept-Encoding")):
        body, headers["Content-Encoding"] = page.gzipped, "gzip"
    return Response(page.status, body, page.kind, headers, REVALIDATE)


def _span(header: str, size: int) -> range | None:
    """The offsets that a Range header asks for. None if it is invalid or has several ranges, in
    which case a server may send the whole file."""
    match = ONE_RANGE.fullmatch(header)
    if match is None or not size:
        return None
    first, last = match.groups()
    if not first:  # "bytes=-N" asks for the last N bytes.
        return range(max(0, size - int(last)), size) if last else None
    if not last:
        return range(int(first), size)
    return range(int(first), min(int(last) + 1, size)) if int(first) <= int(last) else None


def _part(page: Page, span: range, headers: dict[str, str]) -> Response:
    size = len(page.body)
    if not span:
        headers["Content-Range"] = f"bytes */{size}"
        return Response(HTTPStatus.REQUESTED_RANGE_NOT_SATISFIABLE, headers=headers)
    headers["Content-Range"] = f"bytes {span.start}-{span.stop - 1}/{size}"
    body = memoryview(page.body)[span.start : span.stop]  # A slice of bytes would be a copy.
    return Response(HTTPStatus.PARTIAL_CONTENT, body, page.kind, headers, REVALIDATE)


def _accepts_gzip(header: str) -> bool:
    for coding in header.lower().replace(" ", "").split(","):
        name, has_weight, weight = coding.partition(";q=")
        if name == "gzip":
            # A weight of zero, such as "0" or "0.0", declines the coding.
            return not has_weight or bool(weight.strip("0."))
    return False
