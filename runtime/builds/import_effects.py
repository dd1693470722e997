"""Keeps the side effects of importing a second build of the app away from the first.

Modules of the app are imported once for each build, but libraries only once for each process, and
apps register things with them:

    logging             the configuration stays that of the code with which the replica was started
    prometheus_client   a metric that exists already is shared by both builds
    Django              each build has its own settings and its own registry of apps and models

An import that is only a trial runs in a child process (`in_child`), which leaves no trace in any
library. This module imports neither Django nor prometheus_client.
"""

import logging
import os
import select
import signal
import sys
import warnings
from collections import defaultdict
from collections.abc import Callable, Collection, Generator
from contextlib import contextmanager
from typing import Any, NoReturn

from attrs import frozen

from ...shm import die_with_parent

DJANGO_VARIABLE = "DJANGO_SETTINGS_MODULE"
CHILD_S = 60.0
"""How long `in_child` waits for its child."""
REASON_BYTES_MAX = 4_000
_LOGGER_FIELDS = ("handlers", "filters", "level", "disabled", "propagate")


@contextmanager
def contained() -> Generator[None]:
    """Contain the side effects of importing a module from the log: discard what it logs, undo its
    changes to the loggers, and let it register metrics that already exist."""
    _share_metrics()
    root = logging.root
    loggers = [
        logger for logger in root.manager.loggerDict.values() if isinstance(logger, logging.Logger)
    ]
    before = [
        (logger, {name: _copied(getattr(logger, name)) for name in _LOGGER_FIELDS})
        for logger in (root, *loggers)
    ]
    level = root.manager.disable
    logging.disable()
    try:
        yield
    finally:
        for logger, fields in before:
            vars(logger).update(fields)
        logging.disable(level)  # This also clears the loggers' caches of their levels.
        _share_metrics()


def _copied(value: Any) -> Any:
    return value.copy() if hasattr(value, "copy") else value


def _share_metrics() -> None:
    """Let builds share Prometheus metrics from now on, since either build may import a module
    later, within a handler."""
    registry: Any = getattr(
        sys.modules.get("prometheus_client.registry"), "CollectorRegistry", None
    )
    # Do nothing if the library is not loaded, or if its `register` has been replaced already.
    if registry is None or registry.register.__module__ == __name__:
        return
    original = registry.register

    def register(self: Any, collector: Any) -> None:
        try:
            original(self, collector)
        except ValueError:
            # The name is taken. If the first metric has the same class and labels, make both
            # objects share their state.
            for name in self._get_names(collector):
                first = self._names_to_collectors.get(name)
                labels = (getattr(metric, "_labelnames", None) for metric in (first, collector))
                if type(first) is type(collector) and len(set(labels)) == 1:
                    collector.__dict__ = first.__dict__

    registry.register = register


@frozen
class DjangoState:
    """Django's global state for a project. The default is its state before any is loaded."""

    variable: str | None = None
    """The value of DJANGO_VARIABLE in the environment."""
    settings: object = None
    """The object behind `django.conf.settings`."""
    registry: dict[str, Any] | None = None
    """The attributes of `django.apps.apps`, which is the registry of apps and models."""

    def activate(self, own: Collection[str] = ()) -> DjangoState:
        """Give Django this state, and return the one that it had.

        If this state has no registry of models yet, a new one is made. It keeps the models of
        libraries, which are not imported again, but not the models of the modules in `own`.
        """
        previous_variable = os.environ.pop(DJANGO_VARIABLE, None)
        if self.variable is not None:
            os.environ[DJANGO_VARIABLE] = self.variable
        conf: Any = sys.modules.get("django.conf")
        previous_settings = None
        if conf is not None:
            previous_settings = conf.settings._wrapped
            conf.settings._wrapped = conf.empty if self.settings is None else self.settings
        apps: Any = getattr(sys.modules.get("django.apps.registry"), "apps", None)
        if apps is None:
            return DjangoState(previous_variable, previous_settings)
        # Other modules hold the registry object itself, so only its attributes can be exchanged.
        attributes: dict[str, Any] = apps.__dict__
        previous_registry = dict(attributes)
        attributes.update(self.registry or _new_registry(previous_registry, own))
        apps.get_models.cache_clear()
        apps.get_swappable_settings_name.cache_clear()
        return DjangoState(previous_variable, previous_settings, previous_registry)


def _new_registry(before: dict[str, Any], own: Collection[str]) -> dict[str, Any]:
    """Return the attributes of a Django registry that has not been set up, but keeps the models
    that were defined outside of the modules in `own`."""
    models = defaultdict[str, dict[str, type]](dict)
    for label, named in before["all_models"].items():
        models[label] = {name: cls for name, cls in named.items() if cls.__module__ not in own}
    flags = dict.fromkeys(("apps_ready", "models_ready", "ready", "loading"), False)
    return {
        **flags,
        "all_models": models,
        "app_configs": {},
        "stored_app_configs": [],
        "_pending_operations": defaultdict[object, list[object]](list),
    }


def in_child(trial: Callable[[], str], bytes_max: int = REASON_BYTES_MAX) -> str:
    """Run `trial` in a fork whose output is discarded, and return the first `bytes_max` bytes of
    its result. That result says why something cannot be imported, and is empty on success.

    The result is also empty if the fork fails or times out. A timeout proves nothing, since a fork
    may wait forever for a lock that another thread held.
    """
    reading, writing = os.pipe()
    with open(reading, "rb", buffering=0) as pipe:
        try:
            with warnings.catch_warnings():
                # Ignore the warning about forking a process that has threads.
                warnings.simplefilter("ignore", DeprecationWarning)
                parent, pid = os.getpid(), os.fork()
            if not pid:
                _run_child(trial, bytes_max, writing, parent)
        except OSError:
            return ""
        finally:
            os.close(writing)
        waiting = select.poll()
        waiting.register(pipe, select.POLLIN)
        # The child writes a dot before its reason, so no output at all means that it has died. A
        # timeout counts as a dot without a reason.
        output = pipe.read(1 + bytes_max) if waiting.poll(CHILD_S * 1e3) else b"."
    os.kill(pid, signal.SIGKILL)
    os.waitpid(pid, 0)
    if not output:
        return "importing its modules again terminates the process"
    return output[1:].decode(errors="ignore")


def _run_child(trial: Callable[[], str], bytes_max: int, pipe: int, parent: int) -> NoReturn:
    try:
        die_with_parent(parent)
        nowhere = os.open(os.devnull, os.O_WRONLY)
        for standard in (1, 2):
            os.dup2(nowhere, standard)
        os.write(pipe, b"." + trial().encode(errors="replace")[:bytes_max])
    finally:
        os._exit(0)
