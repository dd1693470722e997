"""No option leaves its fast path in silence. Calls are counted, since time depends on the machine."""

import json
import subprocess
import sys

import pytest

from leftfold.runtime.client.callers import request_for
from leftfold.runtime.client.codec import Codec
from leftfold.tools.benchmarks import options

CALLS_MAX = {
    "a new actor with mutable defaults": 15,
    "a new actor through at()": 10,
    "exists": 1,
    "an idempotency key": 19,
    "an idempotency key, allow=function": 19,
    "query, live, find": 12,
    "context.caller": 1,
    "context.now": 1,
    "a constrained argument": 2,
    "a call with a constrained argument": 8,
    "a constrained field": 3,
    "__post_init__": 18,
    "an event for a function's callers": 10,
    "a timer with at=": 2,
    "context.rng": 5,
    "an effect and its result": 20,
    "an effect with a dict": 21,
    "a rejection": 1,
    "a rejection with fields": 21,
    "a refused caller": 14,
    "an indexed Decimal": 14,
    "an indexed datetime": 6,
    "count": 5,
    "find by one field": 5,
    "find by five fields": 5,
    "find by descending key": 5,
    "find the next page": 66,
    "find in a range": 140,
}
"""How many of leftfold's Python functions a command may call. All other cases call none."""
COUNT_CALLS = """
import json
from leftfold.tools.benchmarks.options import CASES, Trial, python_calls
print(json.dumps({name: Trial(case).cost(40, python_calls) for name, case in CASES.items()}))
"""


@pytest.fixture(scope="module")
def calls_by_case():
    """They are counted in a new process, since other tests' apps leave patches that add calls."""
    return json.loads(subprocess.check_output([sys.executable, "-P", "-c", COUNT_CALLS]))


@pytest.mark.parametrize("name", options.CASES)
def test_an_option_calls_no_more_python_than_it_needs(name, calls_by_case):
    calls = int(calls_by_case[name])
    if name.startswith("query"):
        calls -= 1  # `Machine.query`, which a replica calls only for what C leaves to it.

    assert 0 <= calls <= CALLS_MAX.get(name, 0)


@pytest.mark.parametrize("name", ["plain", "a Decimal", "caller=, a UUID key", "query"])
def test_a_client_encodes_a_call_in_c_with_and_without_a_caller(name):
    case = options.CASES[name]
    call = case.key, case.message, name == "query"
    codec = Codec()
    for encode in lambda: codec.request(*call), lambda: request_for(codec, "ann", *call):
        encode()
        assert options.python_calls(encode) == 1


@pytest.mark.long
def test_every_case_is_shown(capsys):
    options.main(["--commands", "10", "--runs", "1"])

    assert capsys.readouterr().out.count("\n") > len(options.CASES)
