"""A guard function that returns a keyword gets a warning. A stored name is never one."""

import pytest

from leftfold import Actor, App, Folded, Forbidden, audience, command
from leftfold.actors.machine.warnings.declaration_warnings import declaration_warnings
from leftfold.testing import AppWarning

OWNER = "owner"
EDITORS = ("users", "staff")


def with_variable(it):
    readers = "anyone" if it.is_public else it.author
    return readers


def with_additions(it):
    readers: list[str] = ["owner"]
    readers += ["users"]
    readers.append("anyone")
    return sorted(readers)


def with_inner_function(it):
    def role():
        return "owner"

    return it.roles[role()]


class Groups:
    ALL = "users"


def app_with(allow):
    class Certificate(Actor[str], allow=allow):
        author: str = "anyone"
        is_public: bool = False
        roles: dict[str, str] = {}  # noqa: RUF012

        @command
        def read(self) -> None: ...

        def readers(self):
            return self.public

        @property
        def public(self):
            return ["anyone"]

    return App(actors=[Certificate]), Certificate


def keywords(app):
    return [warning.split('"')[1] for warning in declaration_warnings(app)]


@pytest.mark.parametrize(
    ("allow", "expected"),
    [
        (lambda it: "anyone" if it.is_public else "owner", ["anyone", "owner"]),
        (lambda it: it.author or "users", ["users"]),
        (lambda it: ["owner", *it.roles], ["owner"]),
        (lambda it: {OWNER} | {it.author}, ["owner"]),
        (lambda: EDITORS, ["users"]),
        (with_variable, ["anyone"]),
        (lambda it: [*it.roles, with_variable(it)], ["anyone"]),
        (with_additions, ["anyone", "owner", "users"]),
        (lambda it: it.readers(), ["anyone"]),
        (lambda: Groups.ALL, ["users"]),
        (with_inner_function, []),
        (lambda it: it.author, []),
        (lambda it: it.roles["owner"], []),
        (lambda it: [user for user, role in it.roles.items() if role == OWNER], []),
        (lambda it: it.key + "owner", []),
        (lambda it: it.author if it.roles.get("read") == "anyone" else None, []),
    ],
)
def test_only_a_keyword_that_the_code_returns_counts(allow, expected):
    assert keywords(app_with(allow)[0]) == expected


def test_the_lambdas_on_one_line_are_told_apart():
    guards = lambda it: it.author, lambda it: "owner", (lambda: lambda it: "users")()  # noqa: PLC3002

    assert [keywords(app_with(guard)[0]) for guard in guards] == [[], ["owner"], ["users"]]


def test_the_guards_of_methods_and_audiences_count_too():
    class Room(Actor[str]):
        @command(allow=lambda: "owner")
        def say(self) -> None: ...

        @audience
        def readers(self) -> list[str]:
            return ["users"]

    assert keywords(App(actors=[Room])) == ["owner", "users"]


def test_the_word_stays_a_name():
    app, cls = app_with(lambda it: "owner")
    with pytest.warns(AppWarning, match='W310 .*returns "owner"') as caught:
        fold = Folded(app)

    fold.at(cls, "ann", caller="owner").read()
    with pytest.raises(Forbidden):
        fold.at(cls, "ann", caller="ann").read()
    assert {each.filename for each in caught} == {__file__}
