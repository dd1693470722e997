"""The encoders of what a handler sends, emits or returns, for whatever C does not write.

Encoding can silently change a value, so some classes of message get a check as well:

- A field that declares a *record*, such as a dataclass, may hold an instance of a subclass. A
  message for a method is then refused. A reply or an event is *reduced* to the declared class.
- The receiver may decode an enum or a record as one of another class. Such a *mistaken* value is
  refused.

The logs of older cluster versions lack some of these checks, which the `rules` say.
"""

from collections.abc import Iterable
from functools import partial

from ..app import App
from ..codec import datetimes
from ..codec.extended_codec import FormOf, encoding_in_c
from ..codec.integers import Encode, encode, encoder
from ..codec.subclasses import holds_subclass, may_hold_subclasses, refuse_subclasses
from ..declared.sent_values import may_be_mistaken, refuse_mistaken, unless_exact
from ..message import is_boxed
from ..protocol.failure import WrongValue
from ..protocol.rules import Rules
from ..replies.cut_replies import refuse_emptied
from ..schema.declared_values import without_subclasses


def _passed_classes(app: App) -> set[type]:
    """Return the classes of the messages that are passed to a method, as opposed to replies and
    events."""
    return _internal_classes(app) | {route.message for route in app.results.values()}


def _internal_classes(app: App) -> set[type]:
    """The messages that handlers send to each other."""
    return {route.message for route in (app.commands | app.queries | app.timers).values()}


def form_in_handler(app: App) -> FormOf:
    """Return how each class of message encodes its datetimes. A datetime keeps its zone while it
    stays in the cluster, but a post is a request to another cluster."""
    posts = (route for route in app.results.values() if route.method.kind == "on_returned")
    forms: dict[type, datetimes.Form] = {
        route.message: datetimes.as_marked_timestamp for route in posts
    }
    forms |= dict.fromkeys(_internal_classes(app), datetimes.exactly)
    return lambda cls: forms.get(cls, datetimes.with_offset)


class HandlerEncoders:
    """An encoder for each message class, with only the checks that its types need. All are made
    beforehand, so that no handler has to inspect a class."""

    def __init__(self, app: App, rules: Rules, form_of: FormOf) -> None:
        self._passed = _passed_classes(app) if rules.values_unchanged else set[type]()
        self._refuses_mistaken = rules.mistaken_values_refused
        self._form_of = form_of
        self._by_class = {
            cls: encoding_in_c(cls, form_of, self._encoder(cls)) for cls in app.messages.values()
        }

    def for_all(self) -> Encode:
        """Encodes any value."""
        encoder_of = self._by_class.get
        general_encoder = partial(encode, form_of=self._form_of)
        return lambda message: encoder_of(type(message), general_encoder)(message)

    def for_only(self, classes: Iterable[type]) -> Encode:
        """Return an encoder for just these classes. This saves a call if they share one encoder, as
        they usually do."""
        encoders = {self._by_class[cls] for cls in classes}
        return encoders.pop() if len(encoders) == 1 else self.for_all()

    def _encoder(self, cls: type) -> Encode:
        """Return the encoder in Python for one class, with the checks that the class needs."""
        encode = unchecked = encoder(cls, self._form_of)
        if "__record_types__" in vars(cls):  # Some field of the class may hold a record.
            handle_subclasses = _encode_passed if cls in self._passed else _encode_reduced
            encode = partial(handle_subclasses, encode)
        # A boxed reply, which wraps a plain method's return value, was checked when its method
        # returned.
        if self._refuses_mistaken and not is_boxed(cls) and may_be_mistaken(cls):
            return unless_exact(cls, unchecked, partial(_encode_unmistaken, encode))
        return encode


def _encode_unmistaken(encode: Encode, message: object) -> bytes:
    """Encode a message, and refuse it if its receiver would take an enum or a record in it for one
    of another class."""
    body = encode(message)
    refuse_mistaken(message, body, WrongValue)
    return body


def _encode_passed(encode: Encode, message: object) -> bytes:
    """Encode a message that is passed to a method. It must hold no instance of a subclass, since
    the method would lose what the subclass adds."""
    body = encode(message)
    refuse_subclasses(message, WrongValue)
    return body


def _encode_reduced(encode: Encode, message: object) -> bytes:
    """Encode a message, writing each instance of a subclass as the declared class."""
    body = encode(message)
    if not may_hold_subclasses(type(message)):
        return body
    refuse_emptied(message, WrongValue)
    reduced = without_subclasses(message)
    # Decide by whether this message holds an instance of a subclass, which is the same on each
    # replica. Which subclasses a process has loaded may differ.
    is_reduced = reduced is not message and holds_subclass(message)
    return encode(reduced) if is_reduced else body
