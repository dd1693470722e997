"""Stores with rules of their own: a bucket that locks its objects, and a folder that root writes to."""

import base64
import errno
import hashlib
import os
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import parse_qs, urlsplit

import pytest
from samples.written_log import written_deposits
from services.s3 import use_dummy_account

from leftfold.runtime.errors import OperatorError
from leftfold.tools.backups import stores
from leftfold.tools.cli import call

pytestmark = pytest.mark.campaign
SERVICE_USER = 770


class LockedBucket(BaseHTTPRequestHandler):
    """Takes an upload only with the right Content-MD5, and deletes nothing."""

    protocol_version = "HTTP/1.1"

    def answer(self, status, text=b""):
        self.send_response(status)
        self.send_header("Content-Length", str(len(text)))
        self.send_header("ETag", '"1"')
        self.end_headers()
        self.wfile.write(text)

    def refuse(self, status, message):
        text = f"<Error><Code>{self.server.code}</Code><Message>{message}</Message></Error>"
        self.answer(status, text.encode())

    def parts(self):
        name = urlsplit(self.path).path.removeprefix("/locked/")
        return self.server.objects.setdefault(name, {})

    def body(self):
        return self.rfile.read(int(self.headers.get("Content-Length", 0)))

    def do_PUT(self):
        body = self.body()
        if self.headers["Content-MD5"] != base64.b64encode(hashlib.md5(body).digest()).decode():
            self.refuse(400, "Content-MD5 is missing or wrong")
            return
        (number,) = parse_qs(urlsplit(self.path).query).get("partNumber", [1])
        self.parts()[int(number)] = body
        self.answer(200)

    def do_POST(self):
        self.body()
        self.answer(200, b"<Result><UploadId>1</UploadId></Result>")

    def do_GET(self):
        if "list-type" not in self.path:
            self.answer(200, b"".join(part for _, part in sorted(self.parts().items())))
            return
        row = "<Contents><Key>{}</Key><Size>1</Size></Contents>"
        rows = "".join(map(row.format, self.server.objects))
        self.answer(200, f"<ListBucketResult>{rows}</ListBucketResult>".encode())

    def do_DELETE(self):
        self.refuse(403, self.server.refusal)

    def log_message(self, *_):
        pass


@pytest.fixture
def bucket(monkeypatch):
    use_dummy_account(monkeypatch)
    with ThreadingHTTPServer(("127.0.0.1", 0), LockedBucket) as server:
        server.objects, server.refusal = {}, "The object is protected by Object Lock"
        server.code = "AccessDenied"
        monkeypatch.setenv("AWS_ENDPOINT_URL", f"http://127.0.0.1:{server.server_port}")
        threading.Thread(target=server.serve_forever).start()
        yield server
        server.shutdown()


@pytest.fixture
def data(tmp_path):
    written_deposits(tmp_path / "data").close()
    return tmp_path / "data"


@pytest.mark.long
def test_a_locked_backup_stays_without_failing_the_next(bucket, data, capsys):
    for _ in range(2):
        assert call(["backup", str(data), "s3://locked", "--keep", "1"]) == 0

    assert len(bucket.objects) == 2
    assert "0 expired, and 1 more will once they are unlocked." in capsys.readouterr().out
    bucket.refusal = "Access Denied"
    with pytest.raises(OperatorError, match="Access Denied"):
        stores.open_store("s3://locked").remove("any")


@pytest.mark.later_cases_long
@pytest.mark.parametrize(
    ("code", "message"),
    [
        ("AccessDenied", "Access Denied because object protected by object lock."),
        ("InvalidRequest", "Object is WORM protected"),
        ("ObjectUnderRetention", "Not yet"),
    ],
)
def test_a_lock_is_known_by_its_code_or_a_phrase(bucket, code, message):
    bucket.code, bucket.refusal = code, message

    assert not stores.open_store("s3://locked").remove("any")


@pytest.mark.later_cases_long
@pytest.mark.parametrize(
    "message",
    [
        "user/objectlock may not delete arn:aws:s3:::locked/long-retention/worm",
        "No access to retention policy/any",
        "The account is locked",
    ],
)
def test_a_missing_permission_is_not_taken_for_a_lock(bucket, message):
    bucket.refusal = message

    with pytest.raises(OperatorError, match="need permission"):
        stores.open_store("s3://locked/retention policy").remove("any")


@pytest.mark.later_cases_long
@pytest.mark.parametrize("refusal", ["Access Denied", "Object Lock"])
def test_a_damaged_upload_that_stays_is_named(bucket, refusal):
    bucket.objects["new"], bucket.refusal = {2: b"a part too many"}, refusal

    with pytest.raises(OperatorError, match=r"locked/new reads back .* cannot be removed"):
        stores.open_store("s3://locked").put(Path(__file__), "new")


def test_an_archived_backup_is_not_blamed_on_the_keys(bucket, tmp_path, monkeypatch):
    bucket.code = "InvalidObjectState"
    monkeypatch.setattr(LockedBucket, "do_HEAD", lambda self: self.answer(200), raising=False)
    monkeypatch.setattr(LockedBucket, "do_GET", lambda self: self.refuse(403, "Not valid"))

    with pytest.raises(OperatorError, match=r"locked/old: .* has been archived"):
        stores.open_store("s3://locked").get("old", tmp_path)


@pytest.mark.long
def test_each_part_of_a_large_backup_has_its_checksum(bucket, tmp_path):
    (tmp_path / "large").write_bytes(os.urandom(9 << 20))

    stores.open_store("s3://locked").put(tmp_path / "large", "large")

    assert len(bucket.objects["large"]) == 2


@pytest.mark.long
def test_what_root_adds_to_a_series_belongs_to_the_replicas_user(data, tmp_path, monkeypatch):
    given = []
    if os.geteuid() == 0:
        os.chown(data, SERVICE_USER, SERVICE_USER)
    else:
        monkeypatch.setattr(os, "geteuid", lambda: 0)
        for name in ("lchown", "fchown"):
            monkeypatch.setattr(os, name, lambda _, user, group: given.append(user))

    assert call(["backup", str(data), str(tmp_path / "series"), "--keep", "1"]) == 0

    paths = [tmp_path / "series", *Path(tmp_path, "series").iterdir()]
    assert (given or [path.stat().st_uid for path in paths]) == [data.stat().st_uid] * 2


def test_a_folder_that_refuses_another_owner_still_takes_the_backup(tmp_path, monkeypatch):
    def refuse(*_):
        raise PermissionError(errno.EPERM, os.strerror(errno.EPERM))

    for name in ("lchown", "fchown"):
        monkeypatch.setattr(os, name, refuse)
    store = stores.Folder(tmp_path / "series", stores.Owner(SERVICE_USER, SERVICE_USER))

    store.put(Path(__file__), "backup.tar")

    assert store.sizes().keys() == {"backup.tar"}


@pytest.mark.later_cases_long
@pytest.mark.parametrize(("name", "has_md5"), [("locked", True), ("fast--use1-az4--x-s3", False)])
def test_only_a_directory_bucket_gets_no_md5(bucket, monkeypatch, tmp_path, name, has_md5):
    def put(handler):
        handler.parts()[1] = handler.body()
        seen.append("Content-MD5" in handler.headers)
        handler.answer(200)

    seen = []
    monkeypatch.setattr(LockedBucket, "do_PUT", put)
    monkeypatch.setenv("AWS_S3_DISABLE_EXPRESS_SESSION_AUTH", "true")
    (tmp_path / "backup").write_text("content")
    stores.open_store(f"s3://{name}").put(tmp_path / "backup", "backup")

    assert seen == [has_md5]
