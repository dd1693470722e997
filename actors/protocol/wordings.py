"""The errors that cluster version 10 has reworded, each with today's text and the one before.

An error's text is replicated state, so an older entry must still get the older text. With this
table, the code that raises an error need not know about its older text. The table is closed: no
later version rewords an error, and no text here may change.
"""

from attrs import frozen

from .rules import Rules


@frozen
class Wording:
    """The two texts of one error, as templates for `str.format`."""

    today: str
    before: str

    def text(self, rules: Rules, /, **values: object) -> str:
        """Return the text that applies under these rules. `values` has the fields of both
        templates."""
        return (self.today if rules.errors_reworded else self.before).format_map(values)


# Handlers

AUDIENCE_OF_DELETED = Wording(
    "the actor is deleted, so `allow` cannot say who may receive this event: emit before `delete`",
    "`allow` needs the actor to name an audience: emit before `delete`",
)
WRITE_IN_QUERY = Wording(
    "a query may not use {operation}: do that in a command",
    "a query may not use {operation}: it must leave no trace",
)
WRONG_REPLY = Wording(
    "the reply does not match the return type: {error}",
    "its reply is not of the type that it declares: {error}",
)
RESULT_UNAWAITED = Wording(
    "{actor} waits for the result of {effect}, and has no method for it: keep the class and the "
    "method until `leftfold effects` lists none",
    "actor type {actor_type} waits for the result of message {message_id}, and has no method for "
    "it: keep the class and the method until `leftfold effects` lists none",
)
HOOK_NEVER_SETTLES = Wording(
    "{hook} changes the object each time that it runs, and it runs after every change: make it "
    "leave its own result as it is",
    "{hook} changes the object each time that it is decoded",
)
NOTHING_TO_LEAVE = Wording(
    "this {actor} does not exist, and a command for leaving does not create it",
    "there is no such {actor} to leave",
)

# Keys and lookups

KEY_MISSING = Wording(
    "give a key and a message, not only {given!r}: the key can be left out only for a function",
    "give a key and a message; only a function's message needs no key, and {given!r} is none",
)
KEY_MALFORMED = Wording(
    "the key must be a {kind}, not {key}",
    "the key must be a {kind}, and {key} is not",
)
WRONG_PREFIX = Wording(
    "the keys must be tuples, str or bytes, and the prefix must have their type",
    "only a tuple, a str or bytes has a beginning, which has the same type",
)
NO_ORDER = Wording(
    "find: cannot sort or compare by {field}, since {value} has no order: use another field, or "
    "store None for an unknown number",
    "find: {value} has no place in an order by {field}: use another field, or store None for an "
    "unknown number",
)
NARROW_THE_SEARCH = Wording(
    "narrow the search, since an index helps with a range only if that is on the field in "
    "`order_by`",
    "narrow it, since an index serves a range only on its order",
)

# Versions of the app's classes

UNKNOWN_FIELD = Wording(
    "{message} has no field {field} in the cluster's code: the sender has newer code, or another "
    "name for this field",
    "{message} has no field {field} here: the sender's class is newer, or names it otherwise",
)
VERSION_TOO_NEW = Wording(
    "this {name} was written in version {version}, but the code reads only up to version "
    "{current}: run the newer code",
    "{name} has version {current} here and this is of version {version}: run the newer code",
)
VERSION_TOO_OLD = Wording(
    "this {name} was written in version {version}, but the oldest that the code reads is {oldest}: "
    "convert it with code that still has its upcasters",
    "{name} is read from version {oldest} on and this is of version {version}: lift it with code "
    "that still can",
)
UNREADABLE_PARTS = Wording(
    "the field {path} of {owner} is so large that it is stored in parts, which a class with a new "
    "hook or type cannot read: give {actor} version={following} and an "
    "@upcast(from_version={version})",
    "the snapshot holds {path} of {owner} in parts, which a class with a new hook or type cannot "
    "read: give {actor} version={following} and an @upcast(from_version={version})",
)

# Jobs

TOO_MANY_DEBTS = Wording(
    "{debts:,} jobs have ended with work undone: {remedy}",
    "{debts:,} jobs are debts: {remedy}",
)
QUARANTINED_UNEXAMINED = Wording(
    "it was quarantined, so it could not be checked against the filters; retries skip it",
    "it was quarantined, so the filters could not be applied and no retry visits it",
)
JOB_NOT_RESUMABLE = Wording(
    "this job cannot be resumed: it was cancelled under cluster version 8, which did not record "
    "the actors that were left",
    "cluster version 8 has not kept the actors that this job did not visit",
)
NOTHING_TO_RETRY = Wording(
    "this job has nothing to retry: no visit was rejected or has failed",
    "nothing of this job was rejected or has failed",
)
NO_METHOD_FOR_JOB = Wording(
    "the active build has no method that can take this job's command",
    "the active build has no method that can take its message",
)

# Operators and importers

NO_METHOD_FOR_TIMER = Wording(
    "the active build has no method that can take this timer or result",
    "the active build has no method that can take it",
)
WRONG_ATTRIBUTION = Wording(
    "the request must describe itself to the audit log as `{action}`",
    "the audit log would not show that this is `{action}`",
)
WRONG_CORRECTION = Wording(
    "a new value has the wrong type, so nothing was set",
    "a value does not have the type of its place",
)
WRONG_CLUSTER_NAME = Wording(
    "this cluster is called {name}, not {given}{remedy}",
    "it is called {name}, and not {given}{remedy}",
)
POST_OVERTAKEN = Wording(
    "this post may be a duplicate, since a later one from the same cluster has already arrived",
    "a later post of its sender was taken, so this one may have been applied",
)
