"""A release warns exactly where a new field keeps its default, although a hook assigns it."""

import warnings

import pytest
from samples.accounts import account, started
from samples.releases import release  # noqa: F401 (a fixture)

# ruff: noqa: F811 (tests take that fixture)
FIELD = """
    left: int | None = field(init=False, default=None)
    def __post_init__(self):
        {}
"""
HOOKS = (
    "self.left = self.quantity",
    "object.__setattr__(self, 'left', self.quantity)",
    "if self.left is None: self.left = self.quantity",
)
ACTIONS = {
    "actor": "self.order = Order(100)",
    "timer": "self.context.set_timer(Account.remind(Order(100)), after_ns=1)",
}


def source_of(cls, addition=""):
    timer = f"    @timer\n    def remind(self, order: {cls}) -> None: self.order = order"
    record = f"@dataclass\nclass {cls}:\n    quantity: int{addition}"
    return record + account(f"order: {cls} | None = None", timer)


@pytest.mark.parametrize("options", ["", "strict_releases=True"])
@pytest.mark.parametrize("hook", HOOKS)
@pytest.mark.parametrize("cls", ["Order", "Renamed"])
@pytest.mark.parametrize("holder", ACTIONS)
def test_a_new_field_is_filled_or_the_release_warns(release, holder, cls, hook, options):
    old = release(source_of("Order"), options=options)
    new = release(source_of(cls, FIELD.format(hook)), options=options)
    fold = started(old, a=ACTIONS[holder])

    with warnings.catch_warnings(record=True, action="always") as caught:
        fold.upgrade(new.app)
    fold.advance(seconds=1)

    if fold.actor(new.Account, "a").order.left == 100:
        assert not caught
    else:
        expected = f"{holder}s, the new field {cls}.left gets its default"
        assert any(expected in str(warning.message) for warning in caught)
        assert "is None" not in hook
