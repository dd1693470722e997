"""A replica can name the time zone files among what has changed since a build first ran."""

import zoneinfo

from leftfold.runtime.builds.libraries import ZONE_FILES, changes_since, versions_of


def test_new_zone_files_count_for_an_app_that_imports_zoneinfo(tmp_path, monkeypatch) -> None:
    monkeypatch.setitem(vars(zoneinfo), "TZPATH", (str(tmp_path),))
    (tmp_path / "tzdata.zi").write_text("# version 2023d\n")
    recorded = versions_of({"zoneinfo"})
    assert ZONE_FILES not in versions_of({"datetime"}) and not changes_since(recorded)
    (tmp_path / "tzdata.zi").write_text("# version 2024a\n")
    assert changes_since(recorded).endswith(f"{ZONE_FILES} 2023d is now 2024a.")
