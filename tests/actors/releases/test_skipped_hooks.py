"""A release is refused exactly where a new field keeps its default, although a hook assigns it."""

import warnings

import pytest
from samples.accounts import account, act, started, upcaster
from samples.releases import release  # noqa: F401 (a fixture)

from leftfold.actors.releases.predicting import skipped_hooks
from leftfold.runtime.builds.app_build import build_of
from leftfold.testing import ReleaseWarning, UpgradeRefused

# ruff: noqa: F811 (tests take that fixture)
FIELD = """
    left: int | None = field(init=False, default=None)
    def __post_init__(self):
        {}
    def fill(self):
        fill(self)

def fill(order):
    order.left = order.quantity
"""
HOOKS = (
    "self.left = self.quantity",
    "object.__setattr__(self, 'left', self.quantity)",
    "self.fill()",
    "if self.left is None: self.left = self.quantity",
    "if self.left is None: self.fill()",
)
ACTIONS = {
    "actor": "self.order = Order(100)",
    "timer": "self.context.set_timer(Account.remind(Order(100)), after_ns=1)",
}


def source_of(cls, addition=""):
    timer = f"    @timer\n    def remind(self, order: {cls}) -> None: self.order = order"
    record = f"@dataclass\nclass {cls}:\n    quantity: int{addition}"
    return record + account(f"order: {cls} | None = None", timer)


@pytest.mark.parametrize("hook", HOOKS)
@pytest.mark.parametrize("cls", ["Order", "Renamed"])
@pytest.mark.parametrize("holder", ACTIONS)
def test_a_new_field_is_filled_or_the_release_is_refused(release, holder, cls, hook):
    old = release(source_of("Order"))
    new = release(source_of(cls, FIELD.format(hook)))
    fold = started(old, a=ACTIONS[holder])

    if "is None" in hook or (holder, cls) == ("actor", "Order"):
        with warnings.catch_warnings(action="error"):
            fold.upgrade(new.app)
        fold.advance(seconds=1)
        assert fold.actor(new.Account, "a").order.left == 100
    else:
        with pytest.raises(UpgradeRefused, match=f"{holder}s, the new field {cls}.left gets its"):
            fold.upgrade(new.app)


@pytest.mark.parametrize(
    "hook",
    [
        "object.__setattr__(self, 'left', self.left or self.quantity)",
        "if getattr(self, 'left') is None: self.fill()",
        "if self.quantity < 0: raise ValueError('left')\n        if self.left is None: self.fill()",
    ],
)
def test_a_hook_that_merely_names_the_field_first_is_not_refused(release, hook):
    new = release(source_of("Order", FIELD.format(hook)))
    fold = started(release(source_of("Order")), a=ACTIONS["timer"])

    with warnings.catch_warnings(action="ignore"):
        fold.upgrade(new.app)
    fold.advance(seconds=1)

    assert fold.actor(new.Account, "a").order.left == 100


def test_a_check_that_fails_only_warns(release, monkeypatch):
    monkeypatch.setattr(skipped_hooks, "_instructions_of", None)
    new = release(source_of("Order", FIELD.format(HOOKS[-1])))
    fold = started(release(source_of("Order")), a=ACTIONS["timer"])

    with pytest.warns(ReleaseWarning, match="could not check"):
        fold.upgrade(new.app)


def test_an_upcaster_may_set_the_field(release):
    source = source_of("Renamed", FIELD.format(HOOKS[0]))
    source = source.replace("Actor[str]", "Actor[str], version=1")
    new = release(source + upcaster("fields['order']['left'] = 7"))
    fold = started(release(source_of("Order")), a=ACTIONS["actor"])

    with pytest.warns(ReleaseWarning, match="Unless an upcaster sets it"):
        fold.upgrade(new.app)

    assert fold.actor(new.Account, "a").order.left == 7


def test_a_return_to_the_previous_code_only_warns(release):
    old, new = release(source_of("Order", FIELD.format(HOOKS[0]))), release(source_of("Order"))
    fold = started(old, a="pass")
    fold.upgrade(new.app)
    act(fold, new, "a", ACTIONS["timer"])

    fold._activate(fold.machine.state.previous_build, "upgrade")

    (warning,) = fold.machine.release.warnings
    assert "Order.left gets its default" in warning


@pytest.mark.parametrize("addition", ["", FIELD.format(HOOKS[0])])
def test_a_leader_screens_a_build_that_has_such_a_field(release, addition):
    app = release(source_of("Order", addition), options="build='named'").app

    assert build_of(app).needs_screening == bool(addition)
