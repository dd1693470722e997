"""Ranges and validators of static files."""

from http import HTTPStatus

import pytest
from multidict import CIMultiDict

from leftfold.runtime.web.http.file_responses import file_response
from leftfold.runtime.web.http.static_files import Page
from leftfold.runtime.web.wire.http_messages import Request

SOUND = Page(HTTPStatus.OK, b"0123456789", "audio/mpeg", "tag")
TEXT = Page(HTTPStatus.OK, b"0123456789", "text/plain", "tag", b"packed")


def get(page, *headers, method="GET"):
    pairs = CIMultiDict([header.split(": ") for header in headers])
    return file_response(Request(None, method, "/", "", pairs, ""), page)


@pytest.mark.parametrize(
    ("asked", "status", "body", "content_range"),
    [
        ("bytes=2-4", 206, b"234", "bytes 2-4/10"),
        ("bytes=0-", 206, b"0123456789", "bytes 0-9/10"),
        ("bytes=8-99", 206, b"89", "bytes 8-9/10"),
        ("bytes=-3", 206, b"789", "bytes 7-9/10"),
        ("bytes=-99", 206, b"0123456789", "bytes 0-9/10"),
        ("bytes=10-", 416, b"", "bytes */10"),
        ("bytes=-0", 416, b"", "bytes */10"),
        ("bytes=4-2", 200, b"0123456789", None),
        ("bytes=-", 200, b"0123456789", None),
        ("bytes=0-1,4-5", 200, b"0123456789", None),
        ("lines=1-2", 200, b"0123456789", None),
        pytest.param(f"bytes={'9' * 5000}-", 200, b"0123456789", None, id="huge"),
    ],
)
def test_one_range_is_served(asked, status, body, content_range):
    response = get(SOUND, f"Range: {asked}")

    assert (response.status, response.body) == (status, body)
    assert response.headers.get("Content-Range") == content_range


def test_a_download_resumes_only_if_the_file_is_the_same():
    etag = get(SOUND).headers["ETag"]

    assert get(SOUND, "Range: bytes=5-", f"If-Range: {etag}").body == b"56789"
    assert get(SOUND, "Range: bytes=5-", 'If-Range: "former"').body == SOUND.body
    assert get(SOUND, "Range: bytes=5-", method="HEAD").status == 200


def test_a_range_is_never_of_the_compressed_file():
    accepts = "Accept-Encoding: br", "Accept-Encoding: gzip"
    whole = get(TEXT, *accepts)
    part = get(TEXT, *accepts, "Range: bytes=5-")
    resumed = get(TEXT, *accepts, "Range: bytes=5-", f"If-Range: {whole.headers['ETag']}")

    assert (whole.body, part.body, resumed.body) == (b"packed", b"56789", b"packed")
    assert "Content-Encoding" not in part.headers


@pytest.mark.parametrize("etag", ['"tag"', 'W/"tag"'])
def test_a_cached_file_is_not_sent_again(etag):
    assert get(SOUND, 'If-None-Match: "other"', f"If-None-Match: {etag}").status == 304
