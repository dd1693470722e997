"""pydantic's models in messages: each arrives as it was constructed, and shows no more than it declares."""

from datetime import UTC, datetime, timedelta
from decimal import Decimal
from enum import Enum
from typing import Annotated, Any, Literal
from uuid import UUID, uuid4

import pytest
from annotated_types import Predicate
from pydantic import (
    AfterValidator,
    BaseModel,
    ConfigDict,
    Field,
    HttpUrl,
    PlainSerializer,
    PrivateAttr,
    RootModel,
    SecretBytes,
    SecretStr,
    field_serializer,
    field_validator,
)

from leftfold import (
    Actor,
    App,
    DefinitionError,
    Effect,
    GaveUp,
    Rejected,
    Was,
    command,
    effect,
    event,
    message,
    on_result,
    query,
    timer,
)
from leftfold.actors.codec.integers import decode_any, decoder, encode
from leftfold.actors.codec.json_values import STATE, encode_json
from leftfold.actors.replies.rejections import boxes_of
from leftfold.testing import CommandFailed, Folded


class Plan(Enum):
    FREE = "free"
    PAID = "paid"


class Address(BaseModel):
    model_config = ConfigDict(frozen=True)
    city: str
    street: str = ""


class Signup(BaseModel):
    name: str = Field(alias="userName")
    password: SecretStr
    code: Annotated[str, Field(max_length=2), AfterValidator(lambda code: f"<{code}>")] = ""
    id: UUID = Field(default_factory=uuid4)
    site: HttpUrl | None = None
    homes: list[Address] = []
    plan: Plan = Plan.FREE
    credit: Decimal = Decimal(0)
    big: int = 0
    at: datetime | None = None
    extra: dict[str, Any] = {}
    _note: str = PrivateAttr("none")

    @field_validator("name")
    @classmethod
    def marked(cls, name):
        return f"@{name}"


class Patch(BaseModel):
    name: str | None = None
    age: int | None = None


class Cat(BaseModel):
    kind: Literal["cat"] = "cat"
    lives: int = 9


class Dog(BaseModel):
    kind: Literal["dog"] = "dog"
    friend: Dog | None = None


class Page[T](BaseModel):
    items: list[T]


class PublicUser(BaseModel):
    name: str
    age: int = 0


class StoredUser(PublicUser):
    hashed: str = "hush"


class HidingUser(PublicUser):
    name: SecretStr


@event
class Joined:
    form: Signup
    user: PublicUser


@effect
class Welcome(Effect[Address]):
    form: Signup


class Desk(Actor[str]):
    seen: tuple[str, ...] = ()

    @command
    def echo(self, form: Signup) -> Signup:
        return form

    @command
    def relay(self, form: Signup) -> Signup:
        return Desk.at("other").echo(form)

    @command
    def changes(self, patch: Patch) -> dict[str, Any]:
        return patch.model_dump(exclude_unset=True)

    @command
    def pets(self, pets: list[Cat | Dog]) -> list[Cat | Dog]:
        return pets

    @command
    def users(self) -> Page[PublicUser]:
        return Page[PublicUser](items=[StoredUser(name="ann")])

    @command
    def hiding(self) -> PublicUser:
        return HidingUser(name="hush")

    @command
    def join(self, form: Signup) -> None:
        self.context.emit(Joined(form, StoredUser(name="ann")))
        self.context.start(Welcome(form))
        self.context.set_timer(Desk.remind(Patch(age=None)), after=timedelta(seconds=1))

    @on_result
    def welcomed(self, _welcome: Welcome, result: Address | GaveUp) -> None:
        self.seen += (result.city,)

    @timer
    def remind(self, patch: Patch) -> None:
        self.seen += tuple(patch.model_fields_set)


app = App(actors=[Desk])


def forms():
    yield Signup(userName="ann", password="hush")
    yield Signup(
        userName="bob",
        password="hush",
        code="ab",
        site="https://example.com",
        homes=[{"city": "Rome"}],
        plan="paid",
        credit="1.10",
        big=2**80,
        at=datetime(2027, 1, 31, tzinfo=UTC),
        extra={"pair": (1, Decimal(2))},
    )


@pytest.mark.parametrize("method", ["echo", "relay"])
@pytest.mark.parametrize("form", [*forms()], ids=["least", "most"])
def test_a_model_arrives_as_it_was_constructed(method, form):
    folded = Folded(app)
    received = getattr(folded.at(Desk, "a"), method)(form)

    assert received == form and received is not form
    assert repr(received.model_dump()) == repr(form.model_dump())
    assert received.model_dump(exclude_unset=True) == form.model_dump(exclude_unset=True)
    folded.check_replay()


class Register(Actor[str]):
    last: Signup | None = None

    @command
    def swap(self, form: Signup) -> Signup | None:
        before, self.last = self.last, form
        form.big += 1
        return before

    @query
    def show(self) -> Signup | None:
        return self.last


def test_a_model_passes_through_the_state():
    folded, (least, most) = Folded(App(actors=[Register])), forms()
    register = folded.at(Register, "a")
    register.swap(most)
    expected = most.model_copy(update={"big": most.big + 1})
    assert register.show() == register.swap(least) == expected
    assert register.show().model_fields_set == {"name", "password", "big"}
    shown = encode_json(folded.actor(Register, "a"), STATE)
    assert b"hush" not in shown and b"**********" in shown
    folded.check_replay()


def test_a_field_that_is_set_to_its_default_counts_as_set():
    desk = Folded(app).at(Desk, "a")
    assert desk.changes(Patch()) == {}
    assert desk.changes(Patch(age=None)) == {"age": None}


def test_private_attributes_are_not_sent():
    form = next(forms())
    form._note = "hush"
    assert Folded(app).at(Desk, "a").echo(form)._note == "none"


def test_a_union_of_models_keeps_their_classes():
    pets = [Cat(), Dog(friend=Dog())]
    received = Folded(app).at(Desk, "a").pets(pets)
    assert received == pets
    assert [pet.model_fields_set for pet in received] == [set(), {"friend"}]


def test_events_effects_and_timers_hold_models():
    folded, form = Folded(app), [*forms()][1]
    folded.at(Desk, "a").join(form)
    assert [each.message for each in folded.events] == [Joined(form, PublicUser(name="ann"))]
    assert folded.effects == [Welcome(form)]

    folded.finish(Welcome(form), Address(city="Rome"))
    folded.advance(seconds=1)
    assert folded.actor(Desk, "a").seen == ("Rome", "age")
    folded.check_replay()


def test_a_reply_is_cut_down_to_its_declared_model():
    desk = Folded(app).at(Desk, "a")
    assert desk.users() == Page[PublicUser](items=[PublicUser(name="ann")])
    with pytest.raises(CommandFailed, match="Expected `str`") as failure:
        desk.hiding()
    assert "hush" not in str(failure.value)


def test_a_secret_is_masked_with_and_without_its_class():
    message = Joined(next(forms()), PublicUser(name="ann"))
    plain = decode_any(encode(message))
    for value in (message, plain):
        assert b'"password":"**********"' in encode_json(value)
        assert b"hush" not in encode_json(value) and b"given" not in encode_json(value)
    assert "hush" not in repr(plain)
    assert decoder(Joined)(encode(plain)) == message


def test_a_renamed_field_stays_set():
    class Before(BaseModel):
        cents: int = 0

    class After(BaseModel):
        price: Annotated[int, Was("cents")] = 0

    @event
    class Old:
        item: Before

    @event
    class New:
        item: After

    assert decoder(New)(encode(Old(Before(cents=0)))).item.model_fields_set == {"price"}
    assert decoder(Old)(encode(New(After(price=0)))).item.model_fields_set == {"cents"}


def test_pydantic_still_validates_a_later_subclass():
    class Invited(Signup):
        by: str = ""

    assert Invited(userName="ann", password="hush", code="a").code == "<a>"
    assert [*Invited.model_fields] == [*Signup.model_fields, "by"]
    with pytest.raises(ValueError, match="at most 2"):
        Invited(userName="ann", password="hush", code="abc")


def test_a_rejection_keeps_a_model_and_untyped_values_to_itself():
    class Taken(Rejected):
        count: int
        user: PublicUser
        details: dict

    assert [*boxes_of(Taken)] == ["count"]


class Busy(Rejected):
    count: int
    user: PublicUser
    details: dict


@pytest.mark.filterwarnings("ignore:W201")
def test_such_a_rejection_does_not_refuse_an_app_for_pages():
    class Door(Actor[str], allow="anyone"):
        @command(web=True)
        def knock(self) -> None:
            raise Busy("later", count=1, user=None, details={})

    with pytest.raises(Busy) as raised:
        Folded(App(actors=[Door])).at(Door, "d").knock()
    assert raised.value.count == 1 and not hasattr(raised.value, "details")


class Excluding(BaseModel):
    token: str = Field("", exclude=True)


class Ticket(BaseModel):
    token: str


class QuietTicket(Ticket):
    token: str = Field(exclude=True)


class Masking(BaseModel):
    token: str

    @field_serializer("token")
    def masked(self, token):
        return "*"


class Rounding(BaseModel):
    price: Annotated[float, PlainSerializer(round)]


class Bill(BaseModel):
    net: Decimal
    shown: str

    @property
    def gross(self) -> Decimal:
        return 2 * self.net


def test_the_remedies_for_serializers_work():
    class Till(Actor[str]):
        @command
        def bill(self, net: Decimal) -> Bill:
            return Bill(net=net, shown=f"{net:.2f}")

    bill = Folded(App(actors=[Till])).at(Till, "a").bill(Decimal(3))
    assert (bill.gross, bill.shown) == (6, "3.00")


class Lenient(BaseModel):
    model_config = ConfigDict(extra="allow")


class Drawing(BaseModel):
    _id: UUID = PrivateAttr(default_factory=uuid4)


class Preparing(BaseModel):
    _total: int = 0

    def model_post_init(self, _):
        self._total = 1


class Keyed(BaseModel):
    key: SecretBytes


@pytest.mark.parametrize(
    ("hint", "problem"),
    [
        (Excluding, "does not apply `exclude` of token"),
        (Ticket, "QuietTicket hides token"),
        (Masking, "does not apply the serializer masked.*let the handler mask or convert"),
        (Rounding, "does not apply PlainSerializer.*let the handler mask or convert"),
        (Lenient, "would lose the extra fields"),
        (Drawing, "private attributes are not sent"),
        (Preparing, "private attributes are not sent"),
        (RootModel[list[int]], "use the type of its root"),
        (BaseModel, "name a subclass"),
        (Keyed, "use a SecretStr"),
        (SecretStr, "make it a field of a BaseModel"),
        (list[Signup] | None, "Signup.password is a secret, and pages would get it"),
    ],
)
def test_what_would_be_lost_or_leaked_is_refused(hint, problem):
    with pytest.raises(DefinitionError, match=problem):

        class Shop(Actor[str], allow="anyone"):
            @query(web=True)
            def show(self) -> hint: ...

        App(actors=[Shop])


def test_an_event_for_pages_cannot_hold_a_secret():
    @event(web=True)
    class Announced:
        form: Signup

    class Shop(Actor[str], allow="anyone"):
        @command(web=True)
        def join(self, form: Signup) -> None:
            self.context.emit(Announced(form))

    with pytest.raises(DefinitionError, match=r"Signup\.password is a secret"):
        App(actors=[Shop])


def test_a_model_cannot_be_the_class_of_a_command():
    with pytest.raises(DefinitionError, match="with a field of type Address"):
        message(Address)


class Constrained(BaseModel):
    users: list[list[PublicUser]]


def test_a_model_is_not_taken_for_one_of_the_constraints_of_its_library():
    class Club(Actor[str]):
        @command
        def relay(self, user: PublicUser) -> int:
            return Club.at("other").count(user, Constrained(users=[[user]]))

        @command
        def count(self, user: Annotated[PublicUser, Predicate(bool)], more: Constrained) -> int:
            return len([user, *more.users])

    assert Folded(App(actors=[Club])).at(Club, "c").relay(PublicUser(name="ann")) == 2
