"""Runs validators and `__post_init__` again on the objects that a command has changed.

Decoding a snapshot runs these *hooks*. If a handler could leave an object that its hook refuses
or changes, a restored replica would fail, or differ from the others:

    def __post_init__(self): self.name = self.name.strip()
    user.name = " Ann "  # In a handler. A restore would make this "Ann".

So the commit runs the hook again. In plain Python it would have run only once, so this rerun
must not change the object. If it would, the command fails.

The exception is a field with `init=False`, to which the hook only gives a first value:

    def __post_init__(self): self.balance = self.deposit
    account.balance -= 5  # In a handler. This value is kept.

The handler's value is kept if this command or an earlier one has assigned it (`_is_kept`). That
is decided from the object alone, and not from a memory of earlier commands, so a restored
replica decides the same. For this purpose, each object with a hook gets a `Baseline` when the
command first touches it.

A command goes through these steps:

1. `touch` or `construct` takes an object's baseline.
2. `settle` reruns the hooks of all touched objects. A hook that has passed is *settled*.
3. The commit's check calls the function that `validator` makes, which reruns any hook that is not
   settled, and so reports its error.

Old logs must replay as they first ran, so a rerun has three forms. Today's is `_check_rerun`.
Before the rule `values_unchanged`, a rerun's changes were stored and not refused
(`_rerun_keeping_changes`). The oldest form is `_rerun_up_to_version_6`.

`hook.computed` has the names of the `init=False` fields. `_native.unlogged(function, argument)`
makes a call that the undo log does not see.
"""

from collections.abc import Callable
from functools import partial
from typing import Any, cast

import attrs
from msgspec import Raw

from .. import _native
from ..codec.integers import encode
from ..codec.message_codec import KINDS
from ..codec.records import HOOKS, field_names, is_record
from ..fields.hooks import Hook, hook_of
from ..protocol import wordings
from ..protocol.entry_rules import RUNNING_ENTRY
from ..protocol.plain_text import shown
from .conversion import MAPPINGS, SEQUENCES

PASSES_MAX = 8
"""The most passes over all hooks. More than one is needed if hooks depend on each other in another
order than that of nesting."""
UNENCODABLE = object()
"""Stands in a baseline for a value that cannot be encoded."""
HANDLER_REMEDY = (
    "If that is meant, make the change in the handler too; otherwise move it to where the object "
    "is created"
)
CORRECTION_REMEDY = "Set that value too, in the same correction, or choose one that the hook keeps"


class Baseline:
    """An object as it was before the handler changed it."""

    def __init__(self, hook: Hook, instance: object) -> None:
        self.hook, self.instance = hook, instance
        self.noted: dict[str, object] = {}
        """Maps each `init=False` field to its value if that is a scalar, and otherwise to its
        encoding."""
        self.body = _fingerprint(instance) if hook.computed else None
        """The encoded object, or None if it has no `init=False` fields or cannot be encoded."""
        self.is_settled = False
        """Whether `HookRuns.settle` has run the hook, so that the commit's check need not."""
        self.rebase([*hook.computed])

    def rebase(self, names: list[str]) -> None:
        """Record the current values of the `init=False` fields among `names`."""
        for name in names:
            if name not in self.hook.computed:
                continue
            value = getattr(self.instance, name, None)
            if type(value) in KINDS:
                self.noted[name] = value
            else:
                body = _fingerprint(value)
                self.noted[name] = UNENCODABLE if body is None else Raw(body)

    def was_written(self, name: str, value: object) -> bool:
        """Return whether the running handler has changed an `init=False` field to this value."""
        if name not in self.noted:
            return False
        return _fingerprint(self.noted[name]) != _native.unlogged(_fingerprint, value)

    def differed(self, name: str) -> bool:
        """Return whether an earlier handler has given the field a value that the hook would not.
        To find out, this runs the hook on a copy of the object as it was before the command."""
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
    """Return a value's encoding, by which values are compared here, or None if it has none."""
    try:
        return encode(value)
    except MemoryError:
        raise
    except Exception:  # noqa: BLE001 (a wrong value, which the commit will report)
        return None


class HookRuns:
    """What the running command knows about the objects that have hooks."""

    def __init__(self) -> None:
        self.baselines: dict[int, Baseline] = {}
        """The baseline of each touched object, by its `id`. A baseline refers to its object, but
        shared_objects.c does not count that reference when it looks for shared objects."""
        self.running: set[int] = set()
        """The `id`s of the objects whose hooks are running."""

    def touch(self, instance: object) -> None:
        """Take an object's baseline, if it has none, because it or something inside it may be about
        to change."""
        identity = id(instance)
        if identity not in self.baselines and identity not in self.running:
            self._take_baseline(instance)

    def _take_baseline(self, instance: object) -> None:
        """Take the baseline of an object, if its class has a hook. A rollback drops it again."""
        if (hook := hook_of(type(instance))) is not None:
            identity = id(instance)
            if identity not in self.baselines:
                _native.on_rollback(self._forget, identity, True)
            self.baselines[identity] = _native.unlogged(partial(Baseline, hook), instance)

    def _forget(self, identity: int) -> None:
        self.baselines.pop(identity, None)

    def construct(self, instance: object, hook: Callable[[], object]) -> object:
        """Run the hook on behalf of `__init__`, and take the object's baseline afterwards."""
        if id(instance) in self.running:
            return hook()
        self.running.add(id(instance))
        try:
            result = hook()
        finally:
            self.running.discard(id(instance))
        self._take_baseline(instance)
        return result

    def settle(self) -> None:
        """Run the hooks of all touched objects, before the commit checks them. An object is reached
        through its holder, so the inner objects were touched last, and the reverse order runs their
        hooks first. Only older rules let a hook change something, and so need a second pass."""
        baselines = [*reversed(self.baselines.values())]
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
        """Run a hook again. Returns whether it has changed something."""
        identity = id(instance)
        baseline = self.baselines.get(identity)
        if baseline is not None and baseline.is_settled:
            return False
        self.running.add(identity)
        try:
            if not RUNNING_ENTRY.rules.values_unchanged:
                return _rerun_keeping_changes(hook, instance, baseline)
            _check_rerun(hook, instance, baseline)
            return False
        finally:
            self.running.discard(identity)


def _check_rerun(hook: Hook, instance: object, baseline: Baseline | None) -> None:
    """Run a hook, and raise if it fails or changes a value. Its writes are then undone, so that the
    next run fails in the same way."""
    mark = _native.mark_log()
    try:
        change = _run_once(hook, instance, baseline)
        other_written = {
            id(written): written
            for written in _native.written_since(mark)
            if written is not instance
        }
        # No field was reassigned, but the hook has written to other objects. To see whether that
        # has changed them, compare their encodings before and after undoing those writes.
        if other_written and not change:
            encodings_after = _native.unlogged(_fingerprints, other_written)
            _native.undo_since(mark)
            change = _changes_in_place(instance, other_written, encodings_after)
            # Run the hook once more, since the undo has also taken back the attributes that it
            # computes and that are not fields.
            _run_once(hook, instance, baseline)
        if change:
            raise TypeError(
                f"{hook.function.__qualname__} runs again after each command, and would change "
                f"{change}. {HANDLER_REMEDY}"
            )
    except Exception:
        _native.undo_since(mark)
        raise


def _run_once(hook: Hook, instance: object, baseline: Baseline | None) -> str:
    """Run a hook, and describe the first field to which it has assigned another value, or return
    ""."""
    before = hook.values(instance)
    hook.function(instance)
    changed = hook.changes(instance, before, partial(_is_kept, baseline, before))
    _check_attributes(hook, instance)
    for name, old in changed.items():
        new = getattr(instance, name, None)
        if not _native.unlogged(partial(_is_stored_alike, old), new):
            return f"{name} from {shown(old)} to {shown(new)}"
    return ""


def _is_stored_alike(old: object, new: object) -> bool:
    """Return whether two unequal values would be stored alike, such as two NaNs, or records that do
    not compare their fields."""
    is_alike = old.__class__ is new.__class__ or all(isinstance(v, SEQUENCES) for v in (old, new))
    return is_alike and _fingerprint(old) == _fingerprint(new)


def _fingerprints(objects: dict[int, object]) -> dict[int, bytes | None]:
    return {identity: _fingerprint(value) for identity, value in objects.items()}


def _changes_in_place(
    instance: object, other_written: dict[int, object], encodings_after: dict[int, bytes | None]
) -> str:
    """Name the first field that the hook has changed in place, or return "".

    `other_written` has the objects besides `instance` that the hook has written to, by `id`. Those
    writes have been undone, and `encodings_after` has the encodings that the hook had left.
    """
    encodings_before = _native.unlogged(_fingerprints, other_written)
    differing = {
        identity
        for identity in other_written
        if encodings_before[identity] != encodings_after[identity]
    }
    for name in field_names(type(instance)) if differing else ():
        if _native.unlogged(partial(_holds_any, differing), getattr(instance, name, None)):
            return name
    if any(isinstance(other_written[identity], _native.ActorBase) for identity in differing):
        return "an actor"
    if any(_native.is_in_state(other_written[identity]) for identity in differing):
        return "another part of the state"
    return ""  # The hook has written only to objects of its own.


def _holds_any(identities: set[int], value: Any) -> bool:
    """Return whether a value is or contains one of the objects that have these ids."""
    if id(value) in identities:
        return True
    if is_record(value.__class__):
        parts = [getattr(value, name, None) for name in field_names(value.__class__)]
    elif isinstance(value, MAPPINGS):
        parts = cast(Any, value).values()
    else:
        parts = cast(Any, value) if isinstance(value, SEQUENCES) else ()
    return any(_holds_any(identities, part) for part in parts)


def _rerun_keeping_changes(hook: Hook, instance: object, baseline: Baseline | None) -> bool:
    """Run a hook, keep its changes, and return whether there were any. Raises TypeError if a
    second run changes something too."""
    for is_second_run in (False, True):
        before = hook.values(instance)
        sizes = _sizes(before)
        hook.function(instance)
        changed = hook.changes(instance, before, partial(_is_kept, baseline, before))
        _check_attributes(hook, instance)
        if baseline is not None and changed:
            _native.unlogged(baseline.rebase, [*changed])
        # Stop once a run neither assigns a field nor resizes a container. A second run happens only
        # if the first has changed something.
        if not changed and (not sizes or sizes == _sizes(before)):
            return is_second_run
    raise _never_settles(hook)


def _is_kept(baseline: Baseline | None, before: dict[str, Any], name: str) -> bool:
    """Return whether an `init=False` field keeps its value from `before` the rerun, instead of
    taking the one that the hook has just assigned."""
    if baseline is None or baseline.was_written(name, before[name]):
        return True
    return _native.unlogged(baseline.differed, name)


def _sizes(values: dict[str, Any]) -> dict[str, int]:
    """Return the length of each container, which shows whether a hook has resized it in place."""
    sizes: dict[str, int] = {}
    for name, value in values.items():
        if type(value) not in KINDS and hasattr(value.__class__, "__len__"):
            sizes[name] = len(value)
    return sizes


def _check_attributes(hook: Hook, instance: object) -> None:
    """Raise TypeError if the object has an attribute that is not a field, and its class may have
    none."""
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
    """Return whether the field has a validator, or its class has a hook."""
    has_validator = attrs.has(cls) and attrs.fields_dict(cls)[name].validator is not None
    return has_validator or any(hasattr(cls, hook) for hook in HOOKS)


def may_be_validated_by_others(cls: type) -> bool:
    """Return whether the validator of one field may read another field. The validators that come
    with attrs never do."""
    fields = attrs.fields(cls) if attrs.has(cls) else ()
    return any(_is_own_code(field.validator) for field in fields if field.validator)


def _is_own_code(validator: Any) -> bool:
    """Return whether a validator is or contains one that does not come with attrs."""
    if isinstance(validator, tuple | list):
        return any(map(_is_own_code, cast(Any, validator)))
    cls = cast(type[Any], type(validator))
    if not (attrs.has(cls) and cls.__module__.startswith("attr.")):
        return callable(validator)
    inner = (name for name in field_names(cls) if "validator" in name)  # as in `optional`
    return any(_is_own_code(getattr(validator, name)) for name in inner)


def validator(cls: type, is_state: bool) -> Callable[[Any], None] | None:
    """Make a function that runs the validators and the hook that decoding an instance would run, or
    return None if there are none. A reply is sent unchanged, so its hook runs on a copy."""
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
        elif not is_state and RUNNING_ENTRY.rules.values_unchanged:
            _native.unlogged(hook.check_copy, instance)
        elif (runs := _native.hook_runs()) is not None:
            runs.rerun(hook, instance)
        else:
            _rerun_keeping_changes(hook, instance, None)

    return validate
