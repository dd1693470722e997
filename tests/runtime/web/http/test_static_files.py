"""The files of one directory are served, and nothing outside it."""

from http import HTTPStatus
from pathlib import Path

import pytest

from leftfold.runtime.web.http.static_files import Page, StaticFiles


def read_page(pages: Path, path: str, bytes_max: int) -> Page:
    return StaticFiles(pages, bytes_max).read(path)


@pytest.fixture
def pages(tmp_path: Path) -> Path:
    directory = tmp_path / "pages"
    (directory / "sub dir").mkdir(parents=True)
    (directory / "index.html").write_text("home")
    (directory / "sub dir" / "index.html").write_text("below")
    (directory / "app.js").write_text("code")
    (directory / ".secret").write_text("no")
    (tmp_path / "outside.txt").write_text("no")
    (directory / "link.txt").symlink_to(tmp_path / "outside.txt")
    return directory


def test_files_are_served_with_their_type(pages: Path) -> None:
    assert read_page(pages, "/", 100).body == b"home"
    assert read_page(pages, "/sub%20dir/", 100).body == b"below"
    assert read_page(pages, "/app.js", 100).kind == "text/javascript; charset=utf-8"


@pytest.mark.parametrize(
    "path",
    ["/../outside.txt", "/%2e%2e/outside.txt", "/link.txt", "/.secret", "/none", "/a%00b", "//etc"],
)
def test_nothing_outside_of_the_directory_is_served(pages: Path, path: str) -> None:
    page = read_page(pages, path, 100)

    assert page.status == HTTPStatus.NOT_FOUND
    assert page.body == b"There is no such page."


def test_an_overlong_path_is_not_looked_up(pages: Path) -> None:
    assert read_page(pages, "/a" * 30_000, 100).body == b"There is no such page."


def test_a_file_that_is_too_large_is_refused(pages: Path) -> None:
    assert read_page(pages, "/app.js", 3).status == HTTPStatus.SERVICE_UNAVAILABLE
