"""FIX 4.4 for applications: typed messages, and the session as an actor. Apps import `leftfold.fix`.

tags.py      the names of the session layer's tags and MsgTypes
values.py    the text of each type of field
messages.py  `@message`, `@group` and `tag`, and how such classes are written
body.c       writes the messages that have no mistake
hours.py     `Hours`: the trading day
records.py   a session's state, and what it exchanges with the acceptors
outbox.py    numbering, keeping and queuing what is sent
closing.py   logout, and the end of the day
session.py   `Session`: logon, the incoming sequence, and the commands of apps and operators
handlers.py  `@on`

This package is the replicated half of FIX. The other half is the *acceptor* (runtime/fix/), a
process that has the sockets, frames the messages, and notices silence. A *member* is the
counterparty of one session.

The log keeps this package's sources with each build of an app that uses it, so other versions of
leftfold may load them. The package may therefore use only leftfold's public names. A change in
behavior needs a new number in SHIPPED (runtime/builds/code_hash.py).
"""

from .handlers import on
from .hours import Hours
from .messages import group, message, tag
from .records import BusinessReject
from .session import Session

__all__ = ["BusinessReject", "Hours", "Session", "group", "message", "on", "tag"]
