"""A replica can name the time zone files among what has changed since a build first ran."""

import zoneinfo
from datetime import UTC, datetime
from importlib.metadata import version

import pytest

from leftfold import Actor, App, Folded, command
from leftfold.runtime.builds.libraries import ZONE_FILES, changes_since, versions_of


def test_new_zone_files_count_for_an_app_that_imports_zoneinfo(tmp_path, monkeypatch) -> None:
    monkeypatch.setitem(vars(zoneinfo), "TZPATH", (str(tmp_path),))
    (tmp_path / "tzdata.zi").write_text("# version 2023d\n")
    recorded = versions_of({"zoneinfo"})
    assert ZONE_FILES not in versions_of({"datetime"}) and not changes_since(recorded)
    (tmp_path / "tzdata.zi").write_text("# version 2024a\n")
    assert changes_since(recorded).endswith(f"{ZONE_FILES} 2023d is now 2024a.")


@pytest.mark.parametrize("index", [None, "# version unknown\n"])
def test_zone_files_without_a_release_count_by_their_content(tmp_path, monkeypatch, index) -> None:
    monkeypatch.setitem(vars(zoneinfo), "TZPATH", (str(tmp_path / "absent"), str(tmp_path)))
    if index:
        (tmp_path / "tzdata.zi").write_text(index)
    (tmp_path / "Asia").mkdir()
    (tmp_path / "Asia/Almaty").write_bytes(b"TZif +06")
    recorded = versions_of({"zoneinfo"})
    assert not changes_since(recorded)
    (tmp_path / "Asia/Almaty").write_bytes(b"TZif +05")
    assert ZONE_FILES in changes_since(recorded)


def test_an_app_without_a_search_path_gets_its_zones_from_the_package() -> None:
    class Clock(Actor[str]):
        @command
        def hour(self, at: datetime) -> int:
            return at.astimezone(zoneinfo.ZoneInfo.no_cache(self.key)).hour

    zoneinfo.reset_tzpath([])
    try:
        clock = Folded(App(actors=[Clock])).at(Clock, "Asia/Almaty")
        assert clock.hour(datetime(2024, 6, 1, tzinfo=UTC)) == 5
        assert versions_of({"zoneinfo"})[ZONE_FILES] == version("tzdata")
    finally:
        zoneinfo.reset_tzpath()
