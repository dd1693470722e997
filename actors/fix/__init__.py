"""FIX 4.4 for applications: typed messages, and the session as an actor. Apps import `leftfold.fix`.

values.py    the text of each type of field
messages.py  `@message`, `@group` and `tag`, and how such classes are read and written
session.py   `Session`: sequence numbers, the messages kept for resending, and `@on`

This is the replicated half, and is built on the public API. Sockets, framing and the measuring of
silence are in runtime/fix/.
"""

from .messages import group, message, tag
from .session import Session, on

__all__ = ["Session", "group", "message", "on", "tag"]
