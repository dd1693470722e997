"""Where the schemas of requests differ from the schemas of responses, for openapi.py.

A request may have no unknown fields and no extreme numbers. A response may have both, since a later
build may add a field. A class that occurs in both keeps one name, so that a generated client can send
what it has received. Requests add a second, stricter schema to it with `allOf`.
"""

from typing import Any

from ....actors.schema.extreme_numbers import EXPONENT_MAX

Schema = dict[str, Any]

SUFFIX = "-InRequest"
"""The suffix of a stricter schema's name. It cannot collide, since no class has a hyphen in its
name."""
NON_FINITE = (
    'A response has "nan", "inf" or "-inf" for a number that is not finite. A request may have '
    "those only in a field that is declared Unbounded."
)
ANY_FLOAT: Schema = {"type": ["number", "string"], "pattern": "^(nan|-?inf)$"}
ANY_DECIMAL = r"^[+-]?(([0-9]+\.?[0-9]*|\.[0-9]+)([eE][+-]?[0-9]+)?|Infinity|s?NaN[0-9]*)$"
PLAIN_DECIMAL = r"[0-9]{1,101}(\.[0-9]{0,100})?|\.[0-9]{1,100}"
SCIENTIFIC_DECIMAL = r"([0-9]{1,50}(\.[0-9]{0,50})?|\.[0-9]{1,50})[eE][+-]?0*[1-4]?[0-9]"
"""A pattern cannot add the exponent to the number of digits, so each gets half of EXPONENT_MAX."""
TINY = 1 / 10**EXPONENT_MAX
"""A schema can limit the size of a number, but not its digits."""
HUGE = float(10 ** (EXPONENT_MAX + 1))
BOUNDED_DECIMAL: Schema = {
    "pattern": f"^[+-]?({PLAIN_DECIMAL}|{SCIENTIFIC_DECIMAL})$",
    "exclusiveMinimum": -HUGE,
    "exclusiveMaximum": HUGE,
    "not": {
        "type": "number",
        "exclusiveMinimum": -TINY,
        "exclusiveMaximum": TINY,
        "not": {"const": 0},
    },
}


def name_of(reference: Schema) -> str:
    """The name of the component that a schema refers to."""
    return reference["$ref"].rpartition("/")[2]


def describe_numbers(
    components: dict[str, Schema], unbounded: list[Schema], *, is_request: bool
) -> None:
    """Amend every float and Decimal. The `unbounded` fields take any number, at any depth."""
    exempt = set(map(id, _reachable(unbounded, components)))
    for schema in _reachable([*components.values()], components):
        if schema.get("type") == "number":
            schema["description"] = NON_FINITE
            if not is_request:
                schema.update(ANY_FLOAT)
        elif schema.get("format") == "decimal":
            schema["type"] = ["string", "number"] if is_request else "string"
            is_bounded = is_request and id(schema) not in exempt
            schema.update(BOUNDED_DECIMAL if is_bounded else {"pattern": ANY_DECIMAL})


def merge_components(
    requests: list[Schema],
    strict: dict[str, Schema],
    responses: list[Schema],
    lenient: dict[str, Schema],
) -> dict[str, Schema]:
    """Return the document's components, which are its named schemas.

    `requests` and `responses` are the schemas of the messages. They refer to the components in
    `strict` and in `lenient`, each of which describes every class. Where a request refers to a
    class that responses have too, the reference is amended to demand the stricter schema as well.
    """
    in_responses = set(map(name_of, _references(responses, lenient)))
    components = dict(lenient)
    for reference in _references(requests, strict):
        name = name_of(reference)
        if name not in in_responses:
            components[name] = strict[name]
        elif strict[name].get("type") in ("object", "array"):  # An enum is the same in both.
            components[name + SUFFIX] = strict[name] | {"title": name + SUFFIX}
            reference["allOf"] = [{"$ref": reference["$ref"] + SUFFIX}]
    return components


def _references(roots: list[Schema], components: dict[str, Schema]) -> list[Schema]:
    return [schema for schema in _reachable(roots, components) if "$ref" in schema]


def _reachable(roots: list[Schema], components: dict[str, Schema]) -> list[Schema]:
    """Return these schemas, and all that they contain or refer to."""
    found: dict[int, Schema] = {}
    waiting = list(roots)
    while waiting:
        schema = waiting.pop()
        if id(schema) in found:
            continue
        found[id(schema)] = schema
        waiting += schema.get("properties", {}).values()
        waiting += schema.get("anyOf", ())
        waiting += schema.get("prefixItems", ())
        waiting += filter(None, (schema.get("items"), schema.get("additionalProperties")))
        if "$ref" in schema:
            waiting.append(components[name_of(schema)])
    return [*found.values()]
