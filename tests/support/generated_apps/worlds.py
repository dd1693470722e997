"""Where a case runs: what running it in this process and on real replicas have in common.

The current directory belongs to the case. The app's versions are there as `first.py` and
`second.py`.
"""

import importlib.util
import os
import sys
import traceback
from contextlib import ExitStack, contextmanager
from pathlib import Path
from random import Random

from attrs import frozen

from leftfold import ActorFailed, Forbidden, Rejected

from .app_source import HEADER, PADDING, app_source
from .cases import CREATE
from .field_types import STR, Items, Tuple
from .findings import Finding, Wrong, expect, gist
from .formats import Format
from .model import Model
from .routes import cancel_type, reply_of, reply_type
from .searches import SEARCH, result_type, searches
from .values import source

MODULES = ("first", "second")
PACKAGE_SEEDS_STEP = 5
"""One in so many apps has its helpers in an installed package."""
PLAIN_REJECTION = "Rejected", {}


@frozen
class Answer:
    """What the sender of a request is told."""

    status: str
    reply: object = None
    """Or the reason of a rejection."""
    format: Format | None = None
    """None if the reply is the app's own object."""
    rejection: tuple | None = None
    """The name of a rejection's class and its fields, if the sender is told of such things."""

    def check_rejection(self, type_, value):
        name, fields = self.rejection
        expect("class of the rejection", name, type_.name)
        if any(part.is_open for part in type_.walk()):
            expect("fields of a rejection that are never sent", fields.keys() & {"value"}, set())
        else:
            Answer("OK", fields.get("value"), self.format).check(type_.fields[0][1], value)

    def check(self, type_, value):
        expect("status", self.status if self.status == "OK" else (self.status, self.reply), "OK")
        if self.format is None:
            expect("value", source(self.reply), source(value))
        else:
            type_.check(value, self.reply, self.format)


def answer_of(reply):
    """From a Python client's reply or exception."""
    if isinstance(reply, Rejected):
        return Answer("REJECTED", reply.reason, rejection=(type(reply).__name__, vars(reply)))
    if isinstance(reply, Forbidden):
        return Answer("FORBIDDEN", reply.reason)
    if isinstance(reply, ActorFailed):
        return Answer("FAILED", str(reply))
    if isinstance(reply, Exception):
        raise reply
    return Answer("OK", reply)


def attempt(send, *arguments, **options):
    try:
        return answer_of(send(*arguments, **options))
    except (Rejected, Forbidden, ActorFailed) as error:
        return answer_of(error)


def rejection_of(shown):
    """From the `rejection` that a page or an HTTP client gets."""
    return (shown["name"], shown["fields"]) if shown else PLAIN_REJECTION


def _install_helpers(version):
    """Return the name of a new package, which this process and its children can import."""
    name, site = f"{MODULES[version]}_helpers", Path("site-packages").absolute()
    (site / name).mkdir(parents=True)
    (site / name / "__init__.py").write_text(HEADER % version)
    if str(site) not in sys.path:
        sys.path.append(str(site))
        paths = os.environ.get("PYTHONPATH"), str(site)
        os.environ["PYTHONPATH"] = os.pathsep.join(filter(None, paths))
    importlib.invalidate_caches()
    return name


class World(ExitStack):
    """A subclass has `start`, `ask`, `settle`, `check_state`, `index`, `upgrade` and `directory`."""

    def __init__(self, case, servers):
        super().__init__()
        self.case, self.servers, self.model = case, servers, Model(case.versions)
        self.findings, self.modules = [], []
        self.searches = [searches(case, number) for number in range(len(case.actors))]
        self.indexes = []
        """The last entry of the log after each step."""
        self.first_step = 0
        """The tools can show the state after this step, and the log after that."""
        self.rng = Random(case.seed)
        self.subject = ""

    @contextmanager
    def checking(self, subject=None):
        """Turn an error in the block into a finding, and go on after it."""
        outer, self.subject = self.subject, subject or self.subject
        try:
            yield
        except Wrong as wrong:
            self.findings.append(Finding(f"{self.subject}: {wrong.what}", wrong.detail))
        except Exception as error:  # noqa: BLE001
            what = f"raises {type(error).__name__}: {gist(str(error))}"
            self.findings.append(Finding(f"{self.subject}: {what}", traceback.format_exc()))
        finally:
            self.subject = outer

    def load_next_version(self):
        version = len(self.modules)
        path = Path(f"{MODULES[version]}.py").absolute()
        package = _install_helpers(version) if self.case.seed % PACKAGE_SEEDS_STEP == 2 else None
        path.write_text(app_source(self.case, version, package=package))
        spec = importlib.util.spec_from_file_location(path.stem, path)
        module = sys.modules[path.stem] = importlib.util.module_from_spec(spec)
        spec.loader.exec_module(module)
        self.modules.append(module)

    @property
    def app_name(self):
        return f"{MODULES[self.model.version]}:app"

    @property
    def first_index(self):
        """The first entry of the log that the tools are sure to have."""
        return self.indexes[self.first_step] + 1 if self.first_step else 1

    def is_retained(self, happened):
        """Whether a run or an event of the model is in the log from `first_index` on."""
        return happened.step > self.first_step or not self.first_step

    @property
    def runs(self):
        return [*filter(self.is_retained, self.model.runs)]

    def evaluate(self, expression):
        return eval(expression, vars(self.modules[self.model.version]))

    def python_key(self, actor, key):
        return self.evaluate(source(actor.python_key(key)))

    def request(self, call):
        """The arguments of a Python client's `ask`."""
        type_, message = self.model.message(call)
        key = [self.python_key(self.model.actors[call.actor], call.key)]
        key *= "actor_key" not in dict(type_.fields)
        return *key, self.evaluate(source(message))

    def creation(self, call):
        """The arguments of the `ask` that creates a call's actor."""
        actor = self.model.actors[call.actor]
        return self.python_key(actor, call.key), self.evaluate(f"{actor.message_name(CREATE)}()")

    def cancel_attempt(self, call, effect_key):
        actor = self.model.actors[call.actor]
        message = self.evaluate(source(cancel_type(actor).of(effect_key)))
        self.ask(self.python_key(actor, call.key), message)
        self.model.cancel_attempt(call, effect_key)

    def end_history(self):
        """Get ready for the readers."""

    def check_searches(self, query):
        for number, key in dict(self.model.state.keys()).items():
            if (actor := self.model.actors[number]).is_plain:
                results = [self.model.search(number, one) for one in self.searches[number]]
                with self.checking(f"{self.subject}, searches"):
                    query(actor, key, SEARCH).check(result_type(actor), results)

    def check_queries(self, query):
        """Ask for every field of every actor. `query` takes the actor type, a key and a method."""
        model = self.model
        self.check_searches(query)
        for (number, key), values in model.state.items():
            actor = model.actors[number]
            for at, (field, value) in enumerate(zip(actor.fields, values, strict=False)):
                with self.checking():
                    answer = query(actor, key, f"{field.method}_now")
                    answer.check(reply_type(actor, field), reply_of(actor, field, value))
                if actor.is_plain and at == 0 and self.case.seed % 3 == 0:
                    with self.checking(f"{self.subject}, large answer"):
                        answer = query(actor, key, f"{field.method}_large")
                        answer.check(Tuple((STR, field.type)), (PADDING, value))
                if not field.index:
                    continue
                with self.checking(f"{self.subject}, {field.index} index"):
                    is_ordered = field.index == "ordered"
                    keys = (
                        model.ordered(number, at) if is_ordered else model.find(number, at, value)
                    )
                    query(actor, key, f"{field.method}_found").check(
                        Items("list", actor.declared_key), [*map(actor.python_key, keys)]
                    )

    def python_query(self, send):
        """A `query` for `check_queries`, from a Python client's."""
        return lambda actor, key, method: attempt(
            send, self.python_key(actor, key), self.evaluate(f"{actor.message_name(method)}()")
        )
