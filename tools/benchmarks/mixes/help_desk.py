"""A help desk: customers open tickets, and the agents of a team answer them."""

from datetime import datetime
from typing import Annotated, Literal

from leftfold import Actor, App, Index, Rejected, Was, command, index, query, state

Status = Literal["open", "pending", "solved"]
STATUSES: tuple[Status, ...] = ("open", "pending", "solved")
Cursor = tuple[int, str]


@state
class Row:
    id: str
    title: Annotated[str, Was("subject")]
    customer: str
    status: Status
    touched: int


@state
class Line:
    id: str
    number: int
    author: str
    text: str
    at: datetime


def agents(team: str) -> list[str]:
    return [user.key for user in User.find(team=team)]


def rows(status: Status | None, limit: int, after: Cursor | None, **scope: str) -> list[Row]:
    where = {**scope, "status": status} if status else scope
    found = Ticket.find(**where, order_by="-touched", limit=min(limit, 200), after=after)
    return [ticket.row() for ticket in found]


class Clock(Actor[str]):
    ticks: int = 0


class User(Actor[str], allow="owner"):
    team: str | None = index(None)  # None for a customer

    @command(web=True, allow=lambda user: "admin")
    def assign(self, team: str | None) -> None:
        self.team = team

    @query(web=True)
    def my_team(self) -> str | None:
        return self.team

    @command(web=True)
    def open_ticket(self, id: str, team: str, title: Annotated[str, Was("subject")]) -> None:
        Ticket.at(id).create(self.key, team, title)

    @query(web=True)
    def inbox(self, status: Status | None, limit: int, after: Cursor | None = None) -> list[Row]:
        return rows(status, limit, after, customer=self.key)

    @query(web=True)
    def counts(self) -> dict[Status, int]:
        return {status: Ticket.count(customer=self.key, status=status) for status in STATUSES}


class Team(Actor[str], allow=lambda team: agents(team.key)):
    @query(web=True)
    def inbox(self, status: Status | None, limit: int, after: Cursor | None = None) -> list[Row]:
        return rows(status, limit, after, team=self.key)

    @query(web=True)
    def counts(self) -> dict[Status, int]:
        return {status: Ticket.count(team=self.key, status=status) for status in STATUSES}


class Message(Actor[str], indexes=[Index("ticket", "number")]):
    ticket: str = ""
    number: int = 0
    author: str = ""
    text: str = ""
    sent: datetime | None = None


class Ticket(
    Actor[str],
    allow=lambda ticket: [ticket.customer, *agents(ticket.team)],
    indexes=[
        Index("team", "touched"),
        Index("team", "status", "touched"),
        Index("customer", "touched"),
        Index("customer", "status", "touched"),
    ],
):
    customer: str = ""
    team: str = ""
    title: Annotated[str, Was("subject")] = ""
    status: Status = "open"
    touched: int = 0
    length: int = 0
    viewers: set[str] = set()

    def row(self) -> Row:
        return Row(self.key, self.title, self.customer, self.status, self.touched)

    def touch(self) -> None:
        clock = Clock.at("tickets")
        clock.ticks += 1
        self.touched = clock.ticks

    @command(creates=True, internal=True)
    def create(self, customer: str, team: str, subject: str) -> None:
        self.customer, self.team, self.title = customer, Team.at(team).key, subject
        self.touch()

    @command(web=True)
    def reply(self, id: str, body: Annotated[str, Was("text")]) -> None:
        if self.status == "solved":
            raise Rejected("This ticket is solved. Reopen it to reply.")
        if Message.exists(id) or not 0 < len(body) <= 10_000:
            raise Rejected("A reply has 1 to 10,000 characters.")
        self.length += 1
        message = Message.at(id)
        message.ticket, message.number, message.text = self.key, self.length, body
        message.author, message.sent = self.context.caller or "", self.context.now
        self.touch()

    @command(web=True, allow=lambda ticket: agents(ticket.team))
    def set_status(self, status: Status) -> None:
        self.status = status
        self.touch()

    @command(web=True)
    def enter(self) -> None:
        self.viewers.add(self.context.caller or "")

    @command(web=True, leaves=True)
    def leave(self) -> None:
        self.viewers.discard(self.context.caller or "")

    @query(web=True)
    def head(self) -> Row:
        return self.row()

    @query(web=True)
    def viewing(self) -> list[str]:
        return sorted(self.viewers)

    @query(web=True)
    def thread(self, limit: int, after: Cursor | None = None) -> list[Line]:
        found = Message.find(
            ticket=self.key, order_by="-number", limit=min(limit, 200), after=after
        )
        return [
            Line(each.key, each.number, each.author, each.text, each.sent or self.context.now)
            for each in found
        ]


app = App(actors=[Clock, User, Team, Ticket, Message], name="helpdesk")
