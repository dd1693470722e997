"""Pieces of source for the releases of an app with accounts, and ways to run them."""

import pytest

from leftfold import Folded
from leftfold.actors import testing
from leftfold.actors.protocol.build_record import BuildRecord, dropping_values
from leftfold.actors.protocol.slot_layout import EntryKind
from leftfold.actors.releases.predicting.schema_check import findings_for, to_freeze
from leftfold.testing import UpgradeRefused


def account(fields="", body="", options=""):
    return f"""
class Account(Actor[str]{options}):
    cents: int = 0
    {fields}

    @command
    def run(self, code: str) -> None:
        ACTIONS[code](self)
{body}
"""


def started(old, *, rules=None, **actions):
    """A log in which each action has run on the account of its name."""
    fold = Folded(old.app, rules=rules or testing.NEWEST, strict=False)
    for key, action in actions.items():
        act(fold, old, key, action)
    return fold


def act(fold, module, key, action):
    module.ACTIONS[action] = lambda self: exec(compiled, vars(module), {"self": self})  # noqa: S102
    compiled = compile(action, "action", "exec")
    fold.at(module.Account, key).run(action)


def errors(old, new):
    """What `leftfold schema check` says."""
    frozen = to_freeze(None, old.app)
    findings = findings_for(frozen, new.app.numbered(frozen["ids"]))
    return " ".join(finding.sentence for finding in findings if finding.breaks)


def refusal(fold, module):
    """Why this release is refused."""
    with pytest.raises(UpgradeRefused) as refused:
        fold.upgrade(module.app)
    return str(refused.value)


def upgrade_under_version_10(fold, module):
    fold.offered.append(module.app)
    fold._activate(BuildRecord(str(len(fold.offered) - 1), 10).encode(), "upgrade")


def try_again(fold, *, drop_values=False):
    body = next(entry.body for entry in reversed(fold.log) if entry.kind == EntryKind.UPGRADE)
    fold.apply(EntryKind.UPGRADE, dropping_values(body) if drop_values else body)


def upcaster(code, version=0, options=""):
    return f"""
    @upcast(from_version={version}{options})
    @staticmethod
    def from_{version}(fields: Fields) -> Fields:
        {code}
        return fields
"""


def migration(name, code, options=""):
    return f"\n@migration{options}\ndef {name}() -> None:\n    for each in Account.all():\n        {code}\n"
