"""A package that `scratch=` names may call `id()`, but not on anything that it could store."""

import pytest
from samples.watched_apps import define, opened

from leftfold import ActorFailed


@pytest.mark.parametrize(
    ("argument", "scratch", "is_allowed"),
    [
        ("work", [], False),
        ("work", ["naming"], True),
        ("[]", ["naming"], True),
        ("Model()", ["naming"], False),
        ("shop.kept", ["naming"], False),
        ("'text'", ["naming"], False),
    ],
)
def test_a_library_gets_the_id_of_code_and_of_local_containers(
    tmp_path, argument, scratch, is_allowed
):
    module = define(
        tmp_path,
        "import naming\nclass Model: pass",
        f"shop.kept = shop.kept or [1]\nreturn n and naming.is_named({argument})",
        files={"naming": "def is_named(value): return id(value) > 0"},
        packages=["naming"],
        scratch=scratch,
    )
    _, shop = opened(module)
    shop.step(0)
    if is_allowed:
        assert shop.step(1) == "True"
    else:
        with pytest.raises(ActorFailed, match=r"id\(\) differs"):
            shop.step(1)
