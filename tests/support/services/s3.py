"""A mock S3 service on loopback."""

import contextlib
import os
import re
import subprocess
import sys
import urllib.request
from collections.abc import Generator
from pathlib import Path

import pytest
from processes.replica import DEADLINE_S, wait_until

from leftfold.runtime.errors import OperatorError
from leftfold.tools.backups import stores


def use_dummy_account(monkeypatch: pytest.MonkeyPatch) -> None:
    """Ignore the user's own AWS settings. The caller sets AWS_ENDPOINT_URL."""
    for name in list(os.environ):
        if name.startswith("AWS_") or name.lower().endswith("_proxy"):
            monkeypatch.delenv(name)
    for name, value in {
        "AWS_ACCESS_KEY_ID": "test",
        "AWS_SECRET_ACCESS_KEY": "test",
        "AWS_EC2_METADATA_DISABLED": "true",
        "AWS_CONFIG_FILE": os.devnull,
        "AWS_SHARED_CREDENTIALS_FILE": os.devnull,
    }.items():
        monkeypatch.setenv(name, value)


@contextlib.contextmanager
def mock_bucket(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Generator[str]:
    """A bucket on a local mock server."""
    use_dummy_account(monkeypatch)
    log = tmp_path / "s3.log"
    with log.open("wb") as out:
        server = subprocess.Popen(
            [sys.executable, "-m", "moto.server", "-H", "127.0.0.1", "-p", "0"],
            stdout=out,
            stderr=out,
        )
    try:
        url = wait_until(lambda: re.search(r"(http://127.0.0.1:\d+)\s", log.read_text()), "S3")[1]
        monkeypatch.setenv("AWS_ENDPOINT_URL", url)
        request = urllib.request.Request(f"{url}/backups", method="PUT")
        urllib.request.build_opener().open(request, timeout=DEADLINE_S).close()
        with pytest.raises(OperatorError, match=r"NoSuchBucket.*Check the bucket's name"):
            stores.open_store("s3://missing").sizes()
        yield "s3://backups/bank"
    finally:
        server.kill()
        server.wait()
