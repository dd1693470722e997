"""The outcomes that an exception kept a call from returning. They travel with that exception."""

from typing import Any

ATTRIBUTE = "_leftfold_outcomes"


def outcomes_of(error: BaseException) -> list[Any]:
    """The outcomes of the commands in a call that this exception interrupted.

        try:
            client.ask_many(("alice", Account.deposit(int(text))) for text in ["1", "2", "x"])
        except ValueError as error:
            print(f"{len(outcomes_of(error))} rows were sent")

    Use it after a cancellation, a signal, or an error in the input of `ask_many`. There is one
    outcome for each command, in order: its reply or its error, `Unknown` if it is still in flight,
    or `Disconnected` if it was never sent. The list is empty for an unrelated exception.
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
