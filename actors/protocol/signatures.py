"""Words the errors for wrong arguments to the methods that were Python functions in version 0.12.0.

    self.waiting.pop(0)  # A deque's `pop` takes no index.

The text of this TypeError becomes the command's reply, so it must not change when a log is
replayed. Python words it differently for a method in C. So such a method passes wrong arguments to
an empty function with its former name and signature, and Python raises the former error.
"""

from collections.abc import Callable


def signature_of[F: Callable[..., None]](name: str) -> Callable[[F], F]:
    """Give a function the qualified name that its errors are to show."""

    def rename(function: F) -> F:
        function.__qualname__ = name
        return function

    return rename
