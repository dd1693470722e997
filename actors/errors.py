"""The exceptions that actors raise.

`Rejected` is not an error: it is how a handler answers "no". All others are an `ActorsError`: a
mistake in a class (`DefinitionError`, raised when the class or the App is defined), a misuse of the
context (raised inside a handler, so only that command fails), or a snapshot that cannot be written
or read. Their messages name the class and the remedy. An error while applying the log is not raised
to the caller: it becomes the reply.
"""


class Rejected(Exception):
    """Raise this in a handler, at any point, to roll the command back and give the client a reason.

        class Seat(Actor[int]):
            holder: str = ""

            @command
            def book(self, name: str) -> None:
                if self.holder:
                    raise Rejected("already taken")
                self.holder = name

    The client raises it too, with the same `reason`.
    """

    applied = may_retry = False
    """For clients: see runtime/client/errors.py."""

    def __init__(self, reason: str = "") -> None:
        super().__init__(reason)
        self.reason = reason


class TargetQuarantined(Rejected):
    """A call or a send was refused, because the receiving actor is quarantined.

    ```python
    class Payer(Actor[str]):
        owed: int = 0

        @command
        def pay(self, to: str, cents: int) -> None:
            try:
                Account.at(to).deposit(cents)
            except TargetQuarantined:
                self.owed += cents
    ```
    """


class ActorsError(Exception):
    """The base class of errors in defining or running actors.

    ```python
    try:
        app = App(actors=[Account, Account])
    except ActorsError as error:
        print(error)
    ```
    """


class DefinitionError(ActorsError, TypeError):
    """A message class, an actor class or an App is invalid. The message says how to fix it.

    ```python
    with pytest.raises(DefinitionError, match="default"):

        class Wallet(Actor[str]):
            cents: int
    ```
    """


class ContextMisuse(ActorsError, TypeError):
    """A handler asked its context for something that is not allowed there."""


class LimitExceeded(ActorsError):
    """One command sent, emitted or scheduled more than the limits allow."""


class NoTimersLeft(LimitExceeded):
    """Other actors have reached the shared limit on timers."""


class NoHoldsLeft(LimitExceeded):
    """Exporters and posts to other clusters have reached the limit on holds."""


class StrictViolation(ActorsError, AssertionError):
    """A test found a mistake that a replica would not report, such as a query that writes.

    ```python
    class Counter(Actor[str]):
        reads: int = 0

        @command
        def create(self) -> None: ...

        @query
        def read(self) -> None:
            self.reads += 1

    counter = Folded(App(actors=[Counter])).at(Counter, "a")
    counter.create()
    with pytest.raises(StrictViolation):
        counter.read()
    ```
    """


class SnapshotError(ActorsError):
    """A snapshot cannot be written or read."""


class StateNotEncodable(SnapshotError):
    """An actor holds a value that a snapshot cannot carry; the message names the actor."""

    def __init__(self, text: str, actor: tuple[int, bytes] | None = None, value: str = "") -> None:
        super().__init__(text)
        self.actor = actor
        """The actor's type and key, if known."""
        self.value = value
        """What it holds."""


class SnapshotRefused(SnapshotError):
    """The chunks are incomplete, corrupt, or written by an App that does not fit."""


class IndexViolated(ActorsError):
    """A new build declares an index that the data does not fit; the message names the actors."""


class UnreadableVersion(ActorsError):
    """A value is of a version that its class does not read; the message names both versions."""


class UpcastFailed(ActorsError):
    """An upcaster raised, or returned no fields; the message names it."""
