"""A guard function that returns a keyword is refused. A stored name is never one."""

import pytest

from leftfold import Actor, App, audience, command
from leftfold.actors.checks.notices.refusals import listing_mistakes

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


def actor_with(allow):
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

    return Certificate


def keywords(actor):
    with listing_mistakes() as mistakes:
        App(actors=[actor])
    return [mistake.problem.split('"')[1] for mistake in mistakes]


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
    assert keywords(actor_with(allow)) == expected


def test_the_lambdas_on_one_line_are_told_apart():
    guards = lambda it: it.author, lambda it: "owner", (lambda: lambda it: "users")()  # noqa: PLC3002

    assert [keywords(actor_with(guard)) for guard in guards] == [[], ["owner"], ["users"]]


def test_the_guards_of_methods_and_audiences_count_too():
    class Room(Actor[str]):
        @command(allow=lambda: "owner")
        def say(self) -> None: ...

        @audience
        def readers(self) -> list[str]:
            return ["users"]

    assert keywords(Room) == ["owner", "users"]
