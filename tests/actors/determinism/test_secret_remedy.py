"""The refusal of `secrets` says what to use, and who could compute that."""

import pytest
from samples.releases import release  # noqa: F401 (a fixture)

from leftfold import DefinitionError, Folded
from leftfold.testing import CommandFailed

# ruff: noqa: F811 (tests take that fixture)

APP = """
import os, secrets

class Account(Actor[str]):
    @command
    def log_in(self) -> str:
        return str({call})
"""
REMEDY = r"context\.rng or uuid\.uuid4\(\).* a backup can compute .* long-lived key in a client"


@pytest.mark.parametrize("call", ["secrets.token_hex()", "os.urandom(16)"])
def test_the_import_names_the_remedy(release, call):
    with pytest.raises(DefinitionError, match=REMEDY):
        release(APP.format(call=call))


def test_so_does_a_call_that_the_import_cannot_see(release):
    module = release(APP.format(call="vars(secrets)['token_hex']()"))
    with pytest.raises(CommandFailed, match=REMEDY):
        Folded(module.app).at(module.Account, "a").log_in()
