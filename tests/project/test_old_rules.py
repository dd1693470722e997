"""Old cluster versions only replay, so only the code that applies entries may ask for their rules."""

import ast
import re
from pathlib import Path

from paths import ROOT

from leftfold.actors.protocol.rules import DEFINITIONS_CHANGED_IN, OLDEST_LIVE, Rule, Rules

OLD_RULES = {
    name
    for name, rule in vars(Rules).items()
    if isinstance(rule, Rule) and rule.since <= OLDEST_LIVE
}
REPLAYING = ("logic", "builds")


def old_rules_in(source):
    """Those that are read from something called `rules`, or imported as a version."""
    found = set()
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Attribute) and "rules" in ast.unparse(node.value).lower():
            found.add(node.attr.lower())
        elif isinstance(node, ast.ImportFrom) and (node.module or "").endswith("protocol.rules"):
            found.update(alias.name.lower() for alias in node.names)
    return found & OLD_RULES


def test_no_other_process_asks_for_an_old_rule():
    asked = {}
    for path in (ROOT / "runtime").rglob("*.py"):
        name = path.relative_to(ROOT / "runtime")
        if name.parts[0] not in REPLAYING and (rules := old_rules_in(path.read_text())):
            asked[Path("runtime", name)] = rules

    assert asked == {}


def test_each_way_of_asking_is_found():
    source = (
        "from ..protocol.rules import JOBS, NEWEST\n"
        "Rules(version).transactions, self.rules.timers_paced, state.uuid_keys"
    )
    assert old_rules_in(source) == {"jobs", "transactions", "timers_paced"}


def test_code_is_imported_again_only_for_the_versions_that_change_its_classes():
    """A needless one would convert the whole state when a cluster reaches it."""
    sources = "\n".join(path.read_text() for path in (ROOT / "actors").rglob("*.py"))
    asked = re.findall(r"Definitions\.rules\.(\w+)", sources)

    assert {vars(Rules)[name].since for name in asked} == set(DEFINITIONS_CHANGED_IN)
