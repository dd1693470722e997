"""Lets pydantic validate its part of a request, in one call, for arguments.py.

Guarantees: each validator of the app runs once, and gets the JSON values that it would get in FastAPI.
A field that a class lacks is refused, unless a before validator has removed it. No replica calls this
file when it applies the log.

A class's own validator cannot read the forms that leftfold writes where JSON has none, such as `$type`,
base64 and arrays of pairs. So this file builds a second validator from a copy of the class's core schema,
in which a small function reads each form. Those functions come after the app's before validators.
Translating the request in advance would hide the JSON from these validators.

A *before validator* is one with `mode="before"`, which gets the raw input. The *core schema* is the
tree of dicts, or *nodes*, from which pydantic compiles a validator.

`validated` is the way in. `_Adapter.adapted` copies one node: first its children
(`_with_children`), and then it wraps the copy (`_with_functions`). A class gets two functions from
`_Keys`: `renamed` outside of the app's validators, and `checked` inside of them. The compiled
validator is cached, so those functions get the request's options from `_request`.

Each node has a "type", and most have their children under the keys in `CHILDREN`. A validator
function is a node too, which wraps the node that it validates. So a model with one before validator
is:

    function-before -> model -> model-fields -> a node for each field

A class that is used more than once is kept among the schema's "definitions", under its "ref".
"""

from collections.abc import Callable
from contextvars import ContextVar
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from functools import cached_property, lru_cache, partial
from types import MappingProxyType
from typing import Any, Literal, Union, cast
from uuid import UUID

from attrs import Factory, define, frozen
lazy import pydantic
lazy import pydantic_core

from ..codec.extensions import MASK, MASK_REFUSED
from ..codec.former_names import former_names_of
from ..codec.json_input import from_plain
from ..codec.records import CLASSES_MAX, computed_fields, is_pydantic, is_record
from ..codec.unions import TAG
from .constructors import Constructor, constructor_of, has_own_constructor
from .tuple_enums import tuple_enum_hint

Schema = dict[str, Any]
"""A node of pydantic's core schema."""

HIDDEN = "$"
"""This begins the labels of our own choices in a union, which the path of an error leaves out."""
# The keys under which a node has other nodes.
CHILDREN = (
    *("schema", "items_schema", "keys_schema", "values_schema", "choices", "steps", "fields"),
    *("lax_schema", "strict_schema", "python_schema"),
)
SCALARS: dict[str, type] = {
    cls.__name__.lower(): cls
    for cls in (bool, int, float, Decimal, UUID, date, time, datetime, timedelta)
}
COPIED = frozenset[type]((dict, list, Decimal))
"""The classes that `Request.as_parsed` replaces."""
# The values of a node's "type": for a class, for its list of fields, for a validator, and for a
# dict.
CLASSES = ("model", "dataclass", "typed-dict")
FIELD_LISTS = ("model-fields", "dataclass-args", "typed-dict")
FUNCTIONS = ("function-before", "function-after", "function-wrap")
MAPPINGS = ("dict", "counter")
NOT_IN_JSON = ("list", "tuple", "set", "frozenset", "deque", *MAPPINGS, *CLASSES, "lax-or-strict")
"""The kinds of nodes for which strict mode would want an instance, which no request can hold."""


@define
class Request:
    """How one request is written, and what was found in it."""

    build: Callable[[object, Any], object]
    """Makes an instance of a record class that pydantic does not know."""
    uses_aliases: bool = False
    """Whether a key that is both an alias and the name of another field means the alias."""
    is_strict: bool = True
    is_typed: bool = False
    """This and `is_strict` are the options of `from_plain`."""
    allows_unknown: bool = False
    keys: set[object] = Factory(set[object])
    """The keys of all objects in the request. A validator may add other keys, which must not be
    blamed on the sender."""
    numbers: dict[int, tuple[float, str]] = Factory(dict[int, tuple[float, str]])
    """Each float and its exact text, by the float's `id`."""

    def as_parsed(self, data: Any) -> Any:
        """Copy plain values into the classes that `json.loads` would give them."""
        cls = data.__class__
        if cls is dict:
            self.keys.update(data)
            return {
                key: self.as_parsed(item) if item.__class__ in COPIED else item
                for key, item in data.items()
            }
        if cls is list:
            return [self.as_parsed(item) for item in data]
        if cls is not Decimal:
            return data
        number = float(data)
        self.numbers[id(number)] = number, str(data)
        return number


_request = ContextVar[Request]("request")


def validated(data: object, classes: tuple[Any, ...], request: Request) -> Any:
    """Build an instance of one of these pydantic classes. Raises pydantic's ValidationError."""
    validator, parsed = _validator(classes), request.as_parsed(data)
    with _request.set(request):
        return validator.validate_python(parsed, from_attributes=True)


@lru_cache(CLASSES_MAX)
def _validator(classes: tuple[Any, ...]) -> Any:
    schema = cast(Schema, pydantic.TypeAdapter(cast(Any, Union)[classes]).core_schema)
    adapter = _Adapter({each["ref"]: each for each in schema.get("definitions", ())})
    root = schema["schema"] if schema["type"] == "definitions" else schema
    return adapter.compiled(adapter.adapted(root))


@frozen
class _Context:
    """What a node takes from the nodes around it."""

    owner: Schema = Factory(Schema)
    """The node of the nearest class."""
    are_keys_renamed: bool = False
    """Whether the node belongs to a class whose keys have been renamed already."""
    is_key: bool = False
    """Whether the node describes the keys of a dict, which JSON always writes as strings."""
    has_rival: bool = False
    """Whether the node is in a union with `str` or `float`, which accepts some forms unchanged."""


@define(slots=False)
class _Adapter:
    """Copies one core schema, and adds the functions that read leftfold's forms."""

    definitions: dict[str, Schema]

    def compiled(self, adapted: Schema) -> Any:
        """Make the validator of an adapted node. pydantic must not reuse those of the classes."""
        whole = {"type": "definitions", "schema": adapted, "definitions": self._adapted_definitions}
        return cast(Any, pydantic_core.SchemaValidator)(whole, _use_prebuilt=False)

    @cached_property
    def _adapted_definitions(self) -> list[Schema]:
        return [*map(self.adapted, self.definitions.values())]

    def adapted(self, schema: Schema, context: _Context = _Context()) -> Schema:
        """Return the adapted copy of a node."""
        node = {name: part for name, part in schema.items() if name != "ref"}
        wrapped = _unwrapped(node)  # This is the node itself, unless that is a validator.
        # A class's node may be wrapped in those of its validators, and the outermost has the `ref`.
        # Rename the keys there, once, so that every validator sees the new keys.
        is_outermost = "ref" in schema or wrapped is node
        renames_keys = wrapped["type"] in CLASSES and is_outermost and not context.are_keys_renamed
        children_context = _Context(
            owner=node if node["type"] in CLASSES else context.owner,
            # Only a validator's child is still the same object. A field's value is another one.
            are_keys_renamed=(renames_keys or context.are_keys_renamed)
            and node["type"] in FUNCTIONS,
            is_key=context.is_key,
            has_rival=node["type"] == "union" and any(map(_is_rival, _choices(node))),
        )
        copy = self._with_functions(node, self._with_children(node, children_context), context)
        if renames_keys:
            copy = _before(_Keys.of(wrapped).renamed, copy)
        if "ref" in schema:  # The `ref` moves to the outermost of our wrappers.
            return copy | {"ref": schema["ref"]}
        return copy

    def _with_children(self, node: Schema, context: _Context) -> Schema:
        """Return a copy of a node, in which each child is adapted."""
        copy = dict(node)
        if _is_encoded_bytes(node):
            return copy
        for name in CHILDREN:
            # The `fields` of a dataclass's node are only names.
            if name in node and (name, node["type"]) != ("fields", "dataclass"):
                inner = _Context(context.owner, is_key=True) if name == "keys_schema" else context
                copy[name] = self._adapt_all(node[name], inner)
        return copy

    def _adapt_all(self, children: Any, context: _Context) -> Any:
        """Adapt a node, or each node in a list, in a dict or in a pair with a label."""
        cls = children.__class__
        if cls is tuple:
            return self.adapted(children[0], context), children[1]
        if cls is list:
            return [self._adapt_all(child, context) for child in children]
        # A dict of fields may have the key "type" too, but its value is then a node.
        if isinstance(children.get("type"), str):
            return self.adapted(children, context)
        return {name: self._adapt_all(child, context) for name, child in children.items()}

    def _with_functions(self, node: Schema, copy: Schema, context: _Context) -> Schema:
        """Wrap `copy`, the copy of `node`, in the function that reads leftfold's form of that kind
        of node."""
        kind = node["type"]
        if kind in NOT_IN_JSON:
            copy["strict"] = False
        if kind in FIELD_LISTS:
            owner = node if kind == "typed-dict" else context.owner
            return _before(_Keys.of(owner).checked, _with_names(copy))
        if kind in ("union", "tagged-union"):
            return self._selected_by_tag(node, copy)
        if kind in MAPPINGS:
            return _before(_from_pairs, copy)
        if kind == "model" and node.get("custom_init"):
            return _function("wrap", _OwnInit(self, copy), copy)
        if kind == "dataclass" and not is_pydantic(node["cls"]):
            constructor = constructor_of(node["cls"]) if has_own_constructor(node["cls"]) else None
            return _constructed(copy, constructor, _Keys.of(node)) if constructor else copy
        if kind == "is-instance" and is_record(node["cls"]):  # pydantic does not know the class.
            return _before(partial(_built, node["cls"]), copy)
        if kind == "json-or-python" and _function_of(node["json_schema"]) is pydantic.SecretStr:
            return _before(_refuse_mask, copy)
        return _with_scalar_forms(copy, context)

    def _selected_by_tag(self, node: Schema, copy: Schema) -> Schema:
        """Let `$type` choose the member of a union. Without it, pydantic chooses.

        The result is a tagged union. It has a choice for each class, labeled like `$Circle`, and
        the original union under the label `$`, for data that names none of the classes.
        """
        names = [*map(self._class_name, _choices(node))]
        members = [*zip(_choices(copy), names, strict=True)]
        if node["type"] == "union":  # An error would otherwise name our functions.
            copy["choices"] = [(member, name or HIDDEN) for member, name in members]
        choices = {HIDDEN + name: member for member, name in members if name}
        if not choices:
            return copy

        def choice_for(data: Any) -> str:
            label = f"{HIDDEN}{data.get(TAG)}" if data.__class__ is dict else HIDDEN
            return label if label in choices else HIDDEN

        return {
            "type": "tagged-union",
            "choices": choices | {HIDDEN: copy},
            "discriminator": choice_for,
        }

    def _class_name(self, schema: Schema) -> str:
        """Return the name of the record class that a node describes, or "" for any other node."""
        node = _unwrapped(schema)
        if node["type"] == "definition-ref":
            node = _unwrapped(self.definitions[node["schema_ref"]])
        return node["cls"].__name__ if is_record(node.get("cls", object)) else ""


def _function(mode: str, function: Callable[..., object], schema: Schema) -> Schema:
    """Wrap a node in a validator, whose mode is "before", "after" or "wrap"."""
    call = {"type": "no-info", "function": function}
    return {"type": f"function-{mode}", "function": call, "schema": schema}


_before = partial(_function, "before")


def _first_of(*choices: Schema) -> Schema:
    """Make a node that tries these nodes in order."""
    labeled = [(choice, HIDDEN) for choice in choices]
    return {"type": "union", "mode": "left_to_right", "choices": labeled}


def _unwrapped(schema: Schema) -> Schema:
    """Return the node inside any validators."""
    return _unwrapped(schema["schema"]) if schema["type"] in FUNCTIONS else schema


def _function_of(schema: Schema) -> object:
    return schema["function"]["function"] if schema["type"] in FUNCTIONS else None


def _choices(union: Schema) -> list[Schema]:
    """Return the nodes of a union's members, without their labels."""
    choices: Any = (
        union["choices"].values() if union["type"] == "tagged-union" else union["choices"]
    )
    return [choice[0] if choice.__class__ is tuple else choice for choice in choices]


def _refusal(problem: str) -> ValueError:
    return pydantic_core.PydanticCustomError("leftfold", "{problem}", {"problem": problem})


# Objects


def _fields(schema: Schema) -> dict[str, Schema]:
    """Return the nodes of the fields in a class's node, or in its list of fields, by name."""
    while schema["type"] not in FIELD_LISTS:
        schema = schema["schema"]
    fields = schema["fields"]
    return {each["name"]: each for each in fields} if fields.__class__ is list else fields


def _alias_paths(field: Schema) -> list[list[Any]]:
    """Return a field's aliases, each as the path of keys that leads to its value. pydantic may have
    a single key, a single path, or a list of paths."""
    alias: Any = field.get("validation_alias") or []
    if alias.__class__ is str:
        return [[alias]]
    if not alias or alias[0].__class__ is list:
        return alias
    return [alias]


def _with_names(field_list: Schema) -> Schema:
    """Let a field whose aliases all lead into other objects be given by its name."""
    for name, field in _fields(field_list).items():
        paths = _alias_paths(field)
        if paths and all(len(path) > 1 for path in paths):
            field["validation_alias"] = [*paths, [name]]
    return field_list


@define
class _Keys:
    """The keys that an object may have, if it stands for one class."""

    tag: str
    """The name of the class, which the object may repeat under `$type`."""
    shown: list[str] = Factory(list[str])
    """One key for each field, for the error that lists them."""
    read: set[str] = Factory(set[str])
    """The keys that pydantic reads."""
    by_name: dict[str, str] = Factory(dict[str, str])
    """The key that pydantic reads for each current or former name of a field."""
    ignored: set[str] = Factory(set[str])
    """The keys of the fields that the constructor does not take."""
    computed: set[str] = Factory(set[str])
    """The keys of the computed fields. A client may send back what it has received."""

    @classmethod
    def of(cls, owner: Schema) -> _Keys:
        """Collect the keys from the node of a class."""
        record: type = owner.get("cls", dict)
        config, former = owner.get("config", {}), former_names_of(record)
        constructor = constructor_of(record) if is_record(record) else None
        keys = cls(record.__name__)
        for name, field in _fields(owner).items():
            paths = _alias_paths(field) if config.get("validate_by_alias", True) else []
            # The field's main key is its first alias that is a single key, or else its name.
            key = next((path[0] for path in paths if len(path) == 1), name)
            read = {key, *(path[0] for path in paths)}
            if config.get("validate_by_name"):
                read.add(name)
            keys.shown.append(key)
            keys.read |= read
            keys.by_name |= dict.fromkeys((name, *former.get(name, ())), key)
            if constructor and name not in constructor.parameters:
                keys.ignored |= read
        for name, field in computed_fields(record).items():
            keys.computed |= {name, field.alias or name} - keys.read
        return keys

    def renamed(self, data: Any) -> Any:
        """Give each field the key that the class's validators expect, before any of them runs. A
        check of `data["isAdmin"]` would otherwise miss a value that is sent as `is_admin`."""
        if data.__class__ is not dict:
            return data
        never_renamed = self.read if _request.get().uses_aliases else ()
        result: dict[Any, Any] = {}
        for sent_key, value in data.items():
            key = sent_key if sent_key in never_renamed else self.by_name.get(sent_key, sent_key)
            if key in self.ignored or (key == TAG and value == self.tag):
                continue
            # If a field was sent under two names, the key that pydantic reads wins.
            if key == sent_key or key not in result:
                result[key] = value
        return result

    def checked(self, data: Any) -> Any:
        """Refuse a key that the sender has written, and that nothing has consumed."""
        if data.__class__ is not dict or data.keys() <= self.read:
            return data
        request = _request.get()
        if not request.allows_unknown:
            for key in data:
                if key in request.keys and key not in self.read and key not in self.computed:
                    names = ", ".join(self.shown) or "none"
                    raise _refusal(f"Object has no field `{key}`; its fields are: {names}")
        return {key: value for key, value in data.items() if key not in self.computed}


@define(slots=False)
class _OwnInit:
    """Builds a model that has its own `__init__`. That method passes its arguments to
    `BaseModel.__init__`, which asks the instance for its validator, and finds ours."""

    adapter: _Adapter
    schema: Schema

    @cached_property
    def _validator(self) -> Any:
        return self.adapter.compiled(self.schema)

    def __call__(self, data: Any, validate: Callable[[object], object]) -> object:
        if data.__class__ is not dict:
            return validate(data)
        cls = self.schema["cls"]
        model = cls.__new__(cls)
        vars(model)["__pydantic_validator__"] = self._validator
        model.__init__(**data)
        return model


def _constructed(dataclass: Schema, constructor: Constructor, keys: _Keys) -> Schema:
    """Return a node that calls the constructor which a dataclass's author has written, since
    pydantic would skip it and its checks. The node validates the arguments as a TypedDict, and then
    passes them on. It also accepts a finished instance."""
    fields: dict[str, Schema] = {}
    for name, field in _fields(dataclass).items():
        if name in constructor.parameters:
            is_optional = constructor.parameters[name] in constructor.optional
            schema = field["schema"]
            if is_optional and schema["type"] == "default":
                schema = schema["schema"]  # Drop the field's default, so the parameter's applies.
            fields[name] = {
                "type": "typed-dict-field",
                "schema": schema,
                "required": not is_optional and schema["type"] != "default",
                "validation_alias": field.get("validation_alias", name),
            }
    arguments = {"type": "typed-dict", "fields": fields, "config": dataclass.get("config", {})}
    checked = _before(keys.checked, arguments)
    instance = {"type": "is-instance", "cls": constructor.cls}
    return _first_of(_function("after", constructor, checked), instance)


def _built(cls: type, data: Any) -> object:
    return _request.get().build(data, cls) if data.__class__ is dict else data


def _from_pairs(data: Any) -> Any:
    """Read a dict that is written as an array of pairs. In a union, pydantic prefers a list to the
    proxy that this returns."""
    if data.__class__ is not list:
        return data
    if not all(pair.__class__ is list and len(pair) == 2 for pair in data):
        return data
    return MappingProxyType({_hashable(key): value for key, value in data})


def _hashable(key: Any) -> object:
    return tuple(map(_hashable, key)) if key.__class__ is list else key


# Scalars


def _with_scalar_forms(node: Schema, context: _Context) -> Schema:
    """Make a scalar's node fall back on leftfold's reading where pydantic refuses the value. A
    datetime may then name its zone, and an integer may be hexadecimal. A strict field also accepts
    its JSON form, since a request can hold nothing else."""
    kind = node["type"]
    if kind == "bytes":
        has_own_encoding = context.owner.get("config", {}).get("val_json_bytes", "utf8") != "utf8"
        return node if has_own_encoding else _before(_from_base64, node)
    if context.has_rival and kind in ("int", "enum"):
        return node  # Our reading could take a value that is meant for the `str` or the `float`.
    if kind == "literal":
        hint = cast(Any, Literal)[tuple(node["expected"])]
    elif kind == "enum":
        hint = tuple_enum_hint(node["cls"]) or node["cls"]
    elif kind in SCALARS:
        hint = SCALARS[kind]
    else:
        return node
    either = _first_of(node, _before(partial(_read_as, hint, context.is_key), node))
    return _before(_exact_text, either) if kind == "decimal" else either


def _is_rival(choice: Schema) -> bool:
    return _unwrapped(choice)["type"] in ("str", "float")


def _is_encoded_bytes(node: Schema) -> bool:
    """Tell whether a node decodes the text itself, as that of `Base64Bytes` does."""
    return isinstance(getattr(_function_of(node), "__self__", None), pydantic.EncodedBytes)


def _read_as(hint: Any, is_key: bool, value: object) -> object:
    request = _request.get()
    try:
        strict = request.is_strict and not is_key
        return from_plain(value, hint, strict=strict, is_typed=request.is_typed)
    except TypeError as error:  # leftfold cannot read this type.
        raise _refusal(str(error)) from None


def _from_base64(value: object) -> object:
    return _read_as(bytes, False, value) if type(value) is str else value


def _exact_text(value: object) -> object:
    """Replace a float with the text that was sent for it, since the float may have lost digits."""
    _, text = _request.get().numbers.get(id(value), (None, value))
    return text


def _refuse_mask(value: object) -> object:
    """Refuse the mask that JSON shows in place of a secret, before a validator can hash it as a
    password."""
    if value == MASK:
        raise _refusal(MASK_REFUSED)
    return value
