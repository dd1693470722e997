"""Callers who create actors until their quota stops them.

Each founder is a new caller, so the others never reach the quota, and the judge lets nothing of theirs
be refused for it. A founder acts in bursts, and the model judges each burst as a whole.
"""

import contextlib
from math import inf

from .http_clients import Call
from .judge import REFUSED, require
from .logins import Visitor
from .model import ACTORS_MAX, GUEST, REPORT_S, ActorQuota, Burst, Room
from .pages import TRANSIT_S, Page

BURSTS = 5
STALLS_S = (0.2, 1.5)
"""Shorter and longer than a page waits for the leader's answer."""


def found_projects(stage):
    founder = Founder(stage, is_guest=stage.rng.random() < 0.25)
    actions = [founder.create, founder.create, founder.branch, founder.create_during_outage]
    if not founder.is_guest:
        actions += founder.create_uninvited, founder.create_while_invited
    founder.create(1)
    for _ in range(BURSTS):
        stage.rng.choice(actions)(stage.rng.choice((2, ACTORS_MAX // 2, ACTORS_MAX + 1)))
    founder.create(2)
    founder.branch(1)
    founder.visit()
    founder.leave()


class Founder:
    """A user has one quota for pages and HTTP. A guest has one for each, and so uses only one."""

    def __init__(self, stage, *, is_guest):
        self.is_guest = is_guest
        self._stage = stage
        self._judge = stage.judge
        self._quota = ActorQuota(is_guest)
        self._projects = 0
        stage.founders += 1
        self._name = f"founder-{stage.founders}"
        login = stage.logins.log_in(GUEST if is_guest else self._name)
        login.expires_s = inf
        self._visitor = Visitor(login, f"127.0.4.{stage.founders}", [])
        self._page_share = stage.rng.choice((0, 1) if is_guest else (0, 0.5, 1))
        self._page = Page(stage, self._visitor, stage.new_session())
        stage.pages.append(self._page)
        self._method = "start" if is_guest else "found"
        self._home = Room("Project", f"{self._name}-1")
        """The first project that it creates."""
        self._appoint(is_staff=True)
        stage.settle()

    def _appoint(self, *, is_staff):
        others = sorted(self._judge.world.staff - {self._name})
        self._stage.manage(None, "appoint", names=[*others, self._name] if is_staff else others)

    def _new_project(self):
        self._projects += 1
        return Room("Project", f"{self._name}-{self._projects}")

    def _send(self, room, method, **fields):
        stage = self._stage
        if stage.rng.random() < self._page_share:
            request = self._page.request("command", room, method, **fields)
        else:
            request = self._judge.request("command", self._visitor.login, room, method, **fields)
            key = stage.rng.choice((None, request.text))
            stage.calls.append(Call(stage, self._visitor, request, key))
            stage.calls[-1].send()
        request.is_under_quota = method != "visit"
        stage.note(f"{self._name} sends {request}")
        return request

    def _ask_for_projects(self, count):
        return [self._send(self._new_project(), self._method) for _ in range(count)]

    def _judge_burst(self, requests, **circumstances):
        self._stage.settle()
        ran = [request for request in requests if self._judge.has_run(request)]
        burst = Burst(
            sent=len(requests),
            addressed=sum(request.method != "branch" for request in ran),
            nested=sum(len(request.fields.get("keys", ())) for request in ran),
            **circumstances,
        )
        is_refused = any(request.outcome == REFUSED for request in requests)
        subject = self._name, self._quota, burst
        require(self._quota.allows(burst), "a caller has exceeded the actor quota", subject)
        self._quota.add(burst)
        if is_refused and not burst.is_during_outage:
            self._judge.seen["actor quota reached"] += 1
            require(self._quota.may_be_used_up, "a caller within the quota was refused", subject)
        self._stage.cluster.run(REPORT_S)

    # What it does

    def create(self, count):
        self._judge_burst(self._ask_for_projects(count))

    def branch(self, count):
        """One command, whose handler creates the actors."""
        keys = [self._new_project().key for _ in range(count)]
        self._judge_burst([self._send(self._home, "branch", keys=keys)])

    def create_during_outage(self, count):
        """The commands may also wait across a release."""
        stage, replica = self._stage, self._stage.cluster[1]
        is_release = stage.unreleased and stage.rng.random() < 0.5
        with contextlib.ExitStack() as outage:
            if is_release:
                build = outage.enter_context(stage.activating(stage.unreleased.pop(0)))
            else:
                build = outage.enter_context(stage.disruption())
            self._judge.read_ledger()
            replica.kill()
            stage.cluster.run(TRANSIT_S)
            requests = self._ask_for_projects(count)
            stage.cluster.run(stage.rng.choice(STALLS_S))
            replica.start(build)
            stage.cluster.wait_until_ready()
            if is_release:
                stage.wait_until_active(build)
            stage.wait_for_web_server()
        self._judge_burst(requests, is_during_outage=True, has_page=self._page_share > 0)

    def create_uninvited(self, count):
        """What the guard refuses is free, and does not show which actors exist."""
        self._appoint(is_staff=False)
        requests = [*self._ask_for_projects(count), self._send(self._home, self._method)]
        self._stage.settle()
        are_limited = {request.is_over_limit for request in requests}
        require(len(are_limited) == 1, "a refusal shows whether an actor exists", requests)
        self._appoint(is_staff=True)

    def create_while_invited(self, count):
        """The guard refuses the commands when they are looked up, and admits them when they run."""
        stage, replica = self._stage, self._stage.cluster[1]
        self._appoint(is_staff=False)
        replica.pause("logic")
        requests = self._ask_for_projects(count)
        stage.cluster.run(stage.logins.check_s + TRANSIT_S)
        stage.cluster.loop.call_later(TRANSIT_S, replica.resume)
        self._appoint(is_staff=True)
        stage.settle()
        # The others were refused by the guard, or were looked up after the invitation.
        charged = [each for each in requests if self._judge.has_run(each) or each.is_over_limit]
        self._judge.seen["admitted on the way"] += len(charged)
        self._judge_burst(charged, is_admitted_on_the_way=True)

    def visit(self):
        """The quota never refuses a method that creates nothing."""
        self._send(self._home, "visit")
        self._stage.settle()

    def leave(self):
        self._page.close()
        self._appoint(is_staff=False)
