"""Clients of the HTTP API, which tell the judge all that they receive."""

import json
from http import HTTPStatus

from .judge import MISSING, REFUSED, Subscription, require
from .model import RELAYS
from .pages import RETRY_S, TRANSIT_S
from .wire import HttpConnection

REFUSALS = (HTTPStatus.FORBIDDEN, HTTPStatus.NOT_FOUND, HTTPStatus.TOO_MANY_REQUESTS)
NO_VERDICT = (None, HTTPStatus.SERVICE_UNAVAILABLE)


class HttpClient:
    def __init__(self, stage, visitor):
        self.stage = stage
        self.judge = stage.judge
        self.visitor = visitor
        self.is_closed = False

    def _begin_attempt(self):
        """Returns the headers with the visitor's current credentials."""
        logins = self.stage.logins
        self.login = self.visitor.login
        self._sent_s = self.judge.now_s
        self._body = b""
        return logins.headers(self.visitor) | {
            "Authorization": f"Bearer {logins.token(self.login)}"
        }

    def _is_admitted(self, status):
        """Check what the status says about the login, and return whether it says more."""
        self.judge.seen[f"HTTP {status}"] += 1
        if status == HTTPStatus.GATEWAY_TIMEOUT:
            require(self._sent_s < self.judge.restored_s, "504 without a restore", self)
            return False
        if status in NO_VERDICT:
            require(self.judge.is_disrupted, f"{status} without a reason", (self._body, self))
            return False
        if status == HTTPStatus.UNAUTHORIZED:
            require(not self.login.is_valid(self.judge.now_s), "a valid login was refused", self)
            return False
        may_be_accepted = self.login.may_be_accepted(self._sent_s)
        require(may_be_accepted, "a login was accepted after its end", self)
        self.judge.seen["revoked login remembered"] += not self.login.is_valid(self._sent_s)
        return True


class Call(HttpClient):
    """A command or a query. With an idempotency key, it may be sent again."""

    def __init__(self, stage, visitor, request, key=None):
        super().__init__(stage, visitor)
        self.request = request
        self.key = key

    def __repr__(self):
        return f"HTTP {self.request} with the key {self.key}"

    def send(self, *, holds_body=False):
        request, headers = self.request, self._begin_attempt()
        request.outcome, request.worlds = None, []
        self.is_closed = False
        if self.key:
            headers["Idempotency-Key"] = self.key
        verb, body = ("ask", json.dumps(request.fields)) if request.text else ("query", "")
        path = "/".join(filter(None, (f"/{verb}", *request.room, request.method)))
        self._connection = self.stage.site.idle_connection(self.visitor.peer)
        self._connection.send(path, headers, body, self._receive, holds_body=holds_body)

    def finish_upload(self):
        if not self.is_closed:
            self._sent_s = self.judge.now_s
            self._connection.finish_upload()

    def awaited(self):
        return () if self.is_closed else (self,)

    def _receive(self, status, part):
        if part is not None:
            self._body += part
            return
        self.is_closed = True
        request = self.request
        if not self._is_admitted(status):
            if status is not None and not self.key:
                self.judge.turned_away(request)
            return
        body = json.loads(self._body)
        request.is_over_limit = status == HTTPStatus.TOO_MANY_REQUESTS
        if status == HTTPStatus.OK:
            self.judge.answered(request, body)
        elif status == HTTPStatus.FORBIDDEN:
            self.judge.forbidden(request)
        elif status == HTTPStatus.GONE:
            may_be_stored = self.judge.has_run(request) or request.method in RELAYS
            require(may_be_stored, "410 for a command that no handler has seen", self)
        else:
            require(status in REFUSALS, f"a request failed with {body}", self)
            self.judge.answered(request, MISSING if body["title"] == "NoSuchActor" else REFUSED)


class EventSource(HttpClient):
    """Server-sent events. It resumes after its last id, until it is refused."""

    def __init__(self, stage, visitor, room, *, has_history):
        super().__init__(stage, visitor)
        self.subscription = Subscription(visitor.login.caller, room, has_history, self.judge.now_s)
        if has_history:
            self.subscription.position = f"{stage.cluster[1].identity.cluster_id.hex()[:8]}:0.0.0"
        self._connect()

    def __repr__(self):
        return f"stream of {self.login}, {self.subscription}"

    def _connect(self):
        if self.is_closed:
            return
        subscription, headers = self.subscription, self._begin_attempt()
        subscription.send(self.judge.now_s)
        if subscription.position:
            headers["Last-Event-ID"] = subscription.position
        cls, key = subscription.room
        path = "/".join(filter(None, ("/events", cls, key, f"{cls}Said")))
        self._connection = HttpConnection(self.stage.site, self.visitor.peer)
        self._connection.send(path, headers, "", self._receive)

    def close(self):
        self.is_closed = True
        self._connection.close()

    def awaited(self):
        if self.is_closed:
            return ()
        if self.subscription.is_confirmed:
            self._check_login()
        return self.judge.awaited_by(self.subscription)

    def _check_login(self):
        end_s = self.login.connections_end_s(self.stage.logins.check_s) + TRANSIT_S
        require(self.judge.now_s <= end_s, "a connection has outlived its login", self)

    def _receive(self, status, part):
        if part is None:
            self._end(status)
        elif status == HTTPStatus.OK:
            if not self.subscription.is_confirmed and self._is_admitted(status):
                self.judge.subscribed(self.subscription, is_accepted=True)
            self._check_login()
            *messages, self._body = (self._body + part).split(b"\n\n")
            for message in messages:
                self._take(dict(line.partition(": ")[::2] for line in message.decode().split("\n")))

    def _take(self, fields):
        subscription = self.subscription
        subscription.position = fields.get("id", subscription.position)
        if fields.get("event") == "gap":
            self.judge.told_of_gap(subscription)
        elif "data" in fields:
            self.judge.received(subscription, json.loads(fields["data"])["event"]["text"])

    def _end(self, status):
        self._connection.close()
        if self.subscription.is_confirmed:
            has_reason = self.judge.is_disrupted or not self.login.is_valid(self.judge.now_s)
            require(has_reason, "a connection was closed without a reason", self)
        elif self._is_admitted(status):
            require(status in REFUSALS, f"a subscription failed with {status}", self)
            self.judge.subscribed(self.subscription, is_accepted=False)
        self.is_closed = status in (*REFUSALS, HTTPStatus.UNAUTHORIZED)
        self.subscription.send(self.judge.now_s)
        self.stage.cluster.loop.call_later(RETRY_S, self._connect)
