"""QuickFIX's acceptance cases, in memory and on log time. test_fix_acceptor.py runs them over sockets."""

import pytest
from fix_echo import Echo, app
from fix_engines.cases import CASES, DICTIONARY, MEMBER, VENUE, needs_cases, run_case
from fix_engines.peers import FoldedPeer

from leftfold import Folded
from leftfold.runtime.fix.conversation import Admission, Refused
from leftfold.runtime.fix.dictionary import Dictionary
from leftfold.runtime.fix.requests import Translator

pytestmark = needs_cases


@pytest.fixture(scope="module")
def translator():
    return Translator(Echo, VENUE, Dictionary.read(DICTIONARY))


def admit(comp_id, sub_id, password):
    if comp_id != MEMBER:
        raise Refused("It is not a member")
    return Admission(comp_id, resets=True, is_trusted=False)


def test_all_cases_are_there():
    assert len(CASES) == 59


@pytest.mark.campaign
@pytest.mark.parametrize("name", CASES)
def test_a_case_passes(name, translator):
    fold = Folded(app)

    run_case(name, lambda: FoldedPeer(fold, translator, admit))

    assert not fold.machine.failures.counts
