"""What an application is written with: actors, messages, and the App that puts them together.

App        the actors of one application              @actor     a class with one instance for each key
@message   a command, query, reply or event           @handler   a method that takes a command
Command    base of messages that are answered         @query     a method that answers and changes nothing
Context    time, ids, sends, events and timers        @on_timer  a method that a timer calls
Rejected   refuses a command with a reason            @state     a class for a part of an actor's state
Fields, @upcast  read what an older version of a class wrote
@effect, Effect, Retry, GaveUp, @on_result, @runs  what is done outside (effect.py, webhook.py)
setting    a value of [app] in leftfold.toml (settings.py)
unchecked  lets measurements read the clock within a handler (handler_code.py)
Table      a dict for large state (table/)
Returned, @on_returned  commands for other clusters (post.py)

testing.py (`Folded`) runs an App in a test, without a replica. Four applications show how it is
done: ledger.py (accounts), tickets.py (timers), exchange/ (events) and cache/ (Redis's commands).

What runs an App, for those who work on leftfold:

actor.py, message.py, app.py, context.py, versions.py, errors.py   the names above
field_rules.py     which fields messages and actors may have
handler_code.py    what handlers may not use: the clock, random numbers, files
default_values.py  gives each object a default value of its own
float_functions.py powers and logarithms that are the same on every machine
portable_math.py   what `**` and `math` compute in a handler
integers.py        integers of any size in msgpack
plain_text.py      shows text that a stranger chose
routes.py          which method takes a message, and how keys become bytes
resp_commands.py   the commands that an App offers to Redis's clients
system_requests.py what workers, exporters and importers ask of the machine
limits.py          the limits that are part of the replicated state
build_record.py    which build of the App is in force from an entry on
failure.py         why a handler failed, in the same words on every replica
slot_layout.py     the bytes of commands, replies and events
message_codec.py   messages that C reads and writes itself
machine/           how a command changes the state
machine_state/     the state: actors, sessions, timers, the last events
snapshot/          the state as bytes, and back
schema/            an App's classes as plain values, and what a change of them breaks

Nothing here does I/O, reads a clock, or knows of Raft and shared memory.
"""

from .actor import actor, handler, on_result, on_returned, on_timer, query, state
from .app import App
from .context import Context
from .effect import Effect, GaveUp, Retry, effect, runs
from .errors import ActorsError, DefinitionError, Rejected, TargetQuarantined
from .handler_code import unchecked
from .message import Command, message
from .post import Returned
from .settings import setting
from .table import Table
from .versions import Fields, upcast

__all__ = [
    "ActorsError",
    "App",
    "Command",
    "Context",
    "DefinitionError",
    "Effect",
    "Fields",
    "GaveUp",
    "Rejected",
    "Retry",
    "Returned",
    "Table",
    "TargetQuarantined",
    "actor",
    "effect",
    "handler",
    "message",
    "on_result",
    "on_returned",
    "on_timer",
    "query",
    "runs",
    "setting",
    "state",
    "unchecked",
    "upcast",
]
