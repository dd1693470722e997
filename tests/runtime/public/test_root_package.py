"""`from leftfold import ...` offers everything that applications and clients need, and imports only
what is used."""

import subprocess
import sys

import pytest

import leftfold
from leftfold import actors
from leftfold.runtime import client
from leftfold.runtime.client.errors import ClientError


def test_the_root_package_has_what_applications_and_clients_need() -> None:
    errors = {
        name
        for name, value in vars(client).items()
        if isinstance(value, type) and issubclass(value, ClientError)
    }

    assert {*actors.__all__, *errors, "Client", "BlockingClient"} <= set(leftfold.__all__)
    for name in leftfold.__all__:
        assert name in dir(leftfold)
        module = actors if name in actors.__all__ else client
        assert getattr(leftfold, name) is getattr(module, name, None) or name == "Folded"


def test_an_unknown_name_raises_a_plain_import_error() -> None:
    with pytest.raises(ImportError, match="cannot import name 'Actress' from 'leftfold'"):
        from leftfold import Actress  # noqa: F401  # type: ignore[attr-defined]


@pytest.mark.campaign
def test_importing_the_root_package_imports_nothing_but_the_table_of_former_paths() -> None:
    program = (
        "import sys, leftfold; print(*sorted(n for n in sys.modules if n.startswith('leftfold')));"
        "from leftfold import App; print('leftfold.runtime' in sys.modules)"
    )
    result = subprocess.run(
        [sys.executable, "-c", program], capture_output=True, text=True, check=True
    )

    assert result.stdout == "leftfold leftfold.former_paths\nFalse\n"
