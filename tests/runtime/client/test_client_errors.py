"""Errors say whether the command was applied and whether to retry."""

from leftfold.actors.protocol.slot_layout import Status
from leftfold.runtime.client.errors import (
    NEVER_APPLIED,
    ClientError,
    ReplyTooLarge,
    RequestRefused,
    failure,
)


def test_no_class_promises_what_is_false_of_a_subclass() -> None:
    """`except` also catches subclasses, so a class's docstring must name each one that differs."""

    def below(cls):
        return [each for child in cls.__subclasses__() for each in (child, *below(child))]

    for base in below(ClientError):
        for error in below(base):
            if error.applied != base.applied:
                assert error.__name__ in base.__doc__, (base, error)


def test_a_refusal_has_changed_nothing() -> None:
    for status in (*Status, 999):
        error = failure(status, b"", 5, 1) if status != Status.REJECTED else None
        assert not isinstance(error, RequestRefused) or error.applied is False, status


def test_only_unapplied_commands_may_be_retried() -> None:
    errors = [ClientError]
    for error in errors:
        errors += error.__subclasses__()
        assert not error.may_retry or error.applied is False, error
    assert all(error.applied is False for error in NEVER_APPLIED)


def test_reply_too_large_is_applied_for_a_command_but_not_a_query() -> None:
    assert ReplyTooLarge("70000 bytes", 5, 1).applied
    query = ReplyTooLarge("70000 bytes", 5, 0xFFFF_FFFF)
    assert not query.applied and "ask for it in pages" in str(query)


def test_reply_too_large_states_the_problem_before_the_remedy() -> None:
    assert str(ReplyTooLarge("the reply has 300000 bytes: return less", 5, 1)) == (
        "the reply has 300000 bytes, which is more than the cluster can send: return less; "
        "the command was applied nevertheless"
    )
    complete = "the answer has 9 bytes, and 8 are allowed: let top return one page at a time"
    assert str(ReplyTooLarge(complete, 5, 0xFFFF_FFFF)) == complete


def test_an_unknown_status_leaves_the_outcome_unknown() -> None:
    assert getattr(failure(200, b"new", 1, 1), "applied", True) is None
    assert getattr(failure(Status.BAD_REQUEST, b"", 1, 1), "applied", True) is False
