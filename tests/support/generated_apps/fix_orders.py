"""FIX as a source of commands and as a reader: a value travels in a field of a FIX message, which
the session also sends back.

The session is in the other cluster, and its handler posts the command. So the log that the readers
compare with the model has no logons or heartbeats.
"""

from datetime import UTC, date, datetime
from decimal import Decimal

from .routes import command_type
from .values import source

FIX, SESSION = "FIX", "FixCounterparty"
TYPES = ("str", "int", "bool", "Decimal", "datetime", "date", "bytes")
BYTES_MAX = 10_000


def fix_can_carry(call, field):
    """By the manual: FIX has no empty values, exponents, offsets or microseconds. Its text is Latin-1."""
    if call.route != "put" or field.type.kind not in TYPES:
        return False
    match value := call.value:
        case str():
            return 0 < len(value) < BYTES_MAX and "\x01" not in value and max(value) <= "\xff"
        case bytes():
            return 0 < len(value) < BYTES_MAX
        case int():
            return abs(value) < 10**18
        case Decimal():
            return value.is_finite() and "E" not in str(value) and len(str(value)) <= 40
        case datetime():
            return value.tzinfo is UTC and value.microsecond % 1_000 == 0
    return True


def fix_field(value):
    """The bytes of the field that holds a value."""
    match value:
        case bytes():
            return b"5001=%d\x015002=%s\x01" % (len(value), value)
        case bool():
            value = "NY"[value]
        case datetime():
            value = f"{value.year:04}{value:%m%d-%H:%M:%S}.{value.microsecond // 1_000:03}"
        case date():
            value = f"{value.year:04}{value:%m%d}"
    return f"5002={value}\x01".encode("latin-1")


def call_number(calls, call):
    return next(number for number, other in enumerate(calls) if other is call)


def fix_definitions(actors, calls):
    """A message class and a handler for each call that comes by FIX, and the session."""
    classes, methods, puts = [], [], {}
    for call in (call for call in calls if call.source == FIX):
        number, field = call_number(calls, call), actors[call.actor].fields[call.field]
        put = command_type(actors[call.actor], field, "put").name
        length = ", length=5001" * isinstance(call.value, bytes)
        classes.append(
            f'@fix.message("U{number}", ignores=[])\nclass FixOrder{number}:\n'
            f"    value: {field.type.annotation()} = fix.tag(5002{length})"
        )
        key = actors[call.actor].python_key(call.key)
        command = f"{put}(order.value, {call.ending!r})"
        methods.append(
            f"    @fix.on(FixOrder{number})\n"
            f"    def take_{number}(self, order: FixOrder{number}) -> None:\n"
            "        self.send(order)\n"
            f'        self.context.post("near", {source(key)}, {command})'
        )
        puts[put] = (
            f"    @returned({put})\n"
            f"    def back_{number}(self, sent, why: Returned) -> None:\n        pass"
        )
    session = f"class {SESSION}(fix.Session):\n" + "\n\n".join([*methods, *puts.values()])
    return ["from leftfold import fix", *classes, session] if classes else []
