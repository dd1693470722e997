"""Runs validators and `__post_init__` again on the objects that a command has changed.

From cluster version 7 on, inner objects go first, as on decoding, and what the handler wrote is told
apart from what a hook computed. For that, each object with a hook gets a baseline when the command
first touches it. An `init=False` field follows the hook until a handler gives it another value. That
can be seen from the object alone, so a restored replica decides the same.
"""

from collections.abc import Callable
from functools import partial
from typing import Any, cast

import attrs
from msgspec import Raw

from .. import _native
from ..codec.integers import encode
from ..codec.message_codec import KINDS
from ..codec.records import HOOKS, field_names
from ..fields.hooks import Hook, hook_of
from ..protocol import wordings
from ..protocol.entry_rules import RUNNING_ENTRY

PASSES_MAX = 8
"""Hooks that depend on each other in another order than that of nesting need more than one."""
UNENCODABLE = object()


class Baseline:
    """An object as it was before the handler changed it."""

    def __init__(self, hook: Hook, instance: object) -> None:
        self.hook, self.instance = hook, instance
        self.noted: dict[str, object] = {}
        """By field: its value if that is plain, and otherwise its encoding."""
        self.body = _fingerprint(instance) if hook.computed else None
        self.is_settled = False
        self.rebase(hook.names)

    def rebase(self, names: list[str]) -> None:
        """Note these fields as they are. Containers that the hook leaves alone may be large."""
        for name in names:
            value = getattr(self.instance, name, None)
            if type(value) in KINDS:
                self.noted[name] = value
            elif name in self.hook.computed or name in self.hook.assigned:
                body = _fingerprint(value)
                self.noted[name] = UNENCODABLE if body is None else Raw(body)

    def was_written(self, name: str, value: object) -> bool:
        """Whether the handler has given the field this value."""
        if name not in self.noted:
            return False
        return _fingerprint(self.noted[name]) != _native.unlogged(_fingerprint, value)

    def differed(self, name: str) -> bool:
        """Whether an earlier handler has given the field a value that the hook would not."""
        hook = self.hook
        try:
            former = hook.decode(self.body)
            stored = encode(getattr(former, name))
            hook.function(former)
            return encode(getattr(former, name)) != stored
        except MemoryError:
            raise
        except Exception:  # noqa: BLE001 (it was new, and had a wrong value)
            return False


def _fingerprint(value: object) -> bytes | None:
    try:
        return encode(value)
    except MemoryError:
        raise
    except Exception:  # noqa: BLE001 (a wrong value, which the commit will report)
        return None


class HookRuns:
    """The hooks of the running command."""

    def __init__(self) -> None:
        self._baselines: dict[int, Baseline] = {}
        self.running: set[int] = set()
        """The objects whose hooks are running."""

    def touch(self, instance: object) -> None:
        """The object, or something inside it, may be about to change."""
        identity = id(instance)
        if identity not in self._baselines and identity not in self.running:
            self._note(instance)

    def _note(self, instance: object) -> None:
        if (hook := hook_of(type(instance))) is not None:
            identity = id(instance)
            if identity not in self._baselines:
                _native.on_rollback(self._forget, identity, True)
            self._baselines[identity] = _native.unlogged(partial(Baseline, hook), instance)

    def _forget(self, identity: int) -> None:
        self._baselines.pop(identity, None)

    def construct(self, instance: object, hook: Callable[[], object]) -> object:
        """Run the hook for `__init__`. What it leaves is the object's baseline."""
        if id(instance) in self.running:
            return hook()
        self.running.add(id(instance))
        try:
            result = hook()
        finally:
            self.running.discard(id(instance))
        self._note(instance)
        return result

    def settle(self) -> None:
        """Run the hooks of all touched objects, before the commit checks them. An object is reached
        through its holder, so the inner ones were touched last."""
        baselines = [*reversed(self._baselines.values())]
        for _ in range(PASSES_MAX):
            has_changed = False
            for baseline in baselines:
                baseline.is_settled = False
                try:
                    has_changed |= self.rerun(baseline.hook, baseline.instance)
                    baseline.is_settled = True
                except MemoryError:
                    raise
                except Exception:  # noqa: BLE001, S110 (the check reports it, if it is in the state)
                    pass
            if not has_changed or len(baselines) == 1:
                return

    def rerun(self, hook: Hook, instance: object) -> bool:
        """Run a hook until it changes nothing. Returns whether it has changed something."""
        identity = id(instance)
        baseline = self._baselines.get(identity)
        if baseline is not None and baseline.is_settled:
            return False
        self.running.add(identity)
        try:
            return _rerun(hook, instance, baseline)
        finally:
            self.running.discard(identity)


def _rerun(hook: Hook, instance: object, baseline: Baseline | None) -> bool:
    for is_repeated in (False, True):
        before = hook.values(instance)
        sizes = _sizes(before)
        hook.function(instance)
        changed = hook.changes(instance, before, partial(_is_kept, baseline, before))
        _check_attributes(hook, instance)
        if baseline is not None and changed:
            for name, old in changed.items():
                if baseline.was_written(name, old) and not _is_reordered(old, instance, name):
                    hook.warn_of_overwriting(instance, name, old, "the handler wrote")
            _native.unlogged(baseline.rebase, [*changed])
        sizes_after = sizes and _sizes(before)
        for name, size in sizes.items():
            if sizes_after[name] < size:
                hook.warn_of_removing(name, size - sizes_after[name])
        if not changed and sizes == sizes_after:
            return is_repeated
    raise _never_settles(hook)


def _is_kept(baseline: Baseline | None, before: dict[str, Any], name: str) -> bool:
    if baseline is None or baseline.was_written(name, before[name]):
        return True
    return _native.unlogged(baseline.differed, name)


def _sizes(values: dict[str, Any]) -> dict[str, int]:
    """Shows whether a hook has added to a container in place, or removed from it."""
    sizes: dict[str, int] = {}
    for name, value in values.items():
        if type(value) not in KINDS and hasattr(value.__class__, "__len__"):
            sizes[name] = len(value)
    return sizes


def _is_reordered(old: Any, instance: object, name: str) -> bool:
    """Whether a hook has only sorted the items."""

    def items(value: Any) -> list[bytes]:
        return sorted(map(encode, value.items() if hasattr(value, "items") else value))

    try:
        new = getattr(instance, name)
        return not isinstance(old, str | bytes) and _native.unlogged(items, old) == (
            _native.unlogged(items, new)
        )
    except Exception:  # noqa: BLE001 (it is no container, or holds a wrong value)
        return False


def _check_attributes(hook: Hook, instance: object) -> None:
    if hook.has_only_fields and (extra := _native.unlogged(vars, instance).keys() - hook.names):
        raise TypeError(f"{hook.cls.__qualname__}.{min(extra)} is not a field: declare it")


def _never_settles(hook: Hook) -> TypeError:
    name = hook.function.__qualname__
    return TypeError(wordings.HOOK_NEVER_SETTLES.text(RUNNING_ENTRY.rules, hook=name))


def _rerun_up_to_version_6(hook: Hook, instance: object) -> None:
    for _ in range(2):
        before = [getattr(instance, name) for name in hook.names]
        hook.function(instance)
        _check_attributes(hook, instance)
        if before == [getattr(instance, name) for name in hook.names]:
            return
    raise _never_settles(hook)


def is_validated(cls: type, name: str) -> bool:
    """Whether the field has a validator, or its class has a hook."""
    has_validator = attrs.has(cls) and attrs.fields_dict(cls)[name].validator is not None
    return has_validator or any(hasattr(cls, hook) for hook in HOOKS)


def may_be_validated_by_others(cls: type) -> bool:
    """Whether a validator of one field may read another. Those of attrs itself do not."""
    fields = attrs.fields(cls) if attrs.has(cls) else ()
    return any(_is_own_code(field.validator) for field in fields if field.validator)


def _is_own_code(validator: Any) -> bool:
    if isinstance(validator, tuple | list):
        return any(map(_is_own_code, cast(Any, validator)))
    cls = cast(type[Any], type(validator))
    if not (attrs.has(cls) and cls.__module__.startswith("attr.")):
        return callable(validator)
    inner = (name for name in field_names(cls) if "validator" in name)  # as in `optional`
    return any(_is_own_code(getattr(validator, name)) for name in inner)


def validator(cls: type) -> Callable[[Any], None] | None:
    """Runs the code that decoding an instance would run. A hook may compute fields from others, and
    then a second run must change nothing."""
    if not any(is_validated(cls, name) for name in field_names(cls)):
        return None
    hook = hook_of(cls)
    has_validators = attrs.has(cls) and any(f.validator is not None for f in attrs.fields(cls))

    def validate(instance: Any) -> None:
        if has_validators:
            attrs.validate(instance)
        if hook is None:
            return
        if not RUNNING_ENTRY.rules.hooks_keep_writes:
            _rerun_up_to_version_6(hook, instance)
        elif (runs := _native.hook_runs()) is not None:
            runs.rerun(hook, instance)
        else:
            _rerun(hook, instance, None)

    return validate
