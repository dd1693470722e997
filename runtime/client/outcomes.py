"""The outcomes that an exception kept a call from returning. They travel with that exception."""

from typing import Any

ATTRIBUTE = "_leftfold_outcomes"


def outcomes_of(error: BaseException) -> list[Any]:
    """If `error` interrupted a client call, return what happened to each of the call's commands.

        try:
            client.ask_many(("alice", Account.deposit(int(text))) for text in ["1", "2", "x"])
        except ValueError as error:
            print(f"{len(outcomes_of(error))} rows were sent")

    Use it after a cancellation, a signal, or an error in the input of `ask_many`. The list holds
    each command's reply or error, in order. A command still in flight appears as `Unknown`, and an
    unsent command as `Disconnected`. The list is empty for an unrelated exception.
    """
    seen: set[int] = set()
    cause: BaseException | None = error
    # The timeouts of asyncio and anyio raise an error of their own after the cancellation.
    while cause is not None and id(cause) not in seen:
        if (outcomes := vars(cause).get(ATTRIBUTE)) is not None:
            return outcomes
        seen.add(id(cause))
        cause = cause.__cause__ or cause.__context__
    return []


def attach(error: BaseException, outcomes: list[Any]) -> None:
    """Let `outcomes_of(error)` return these."""
    vars(error)[ATTRIBUTE] = outcomes
