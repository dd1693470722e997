"""What the acceptance cases leave out: failures within a batch, takeovers, limits and lost events."""

import pytest
from fix_desk import Member, NewOrder, app
from fix_engines.peers import FoldedPeer, completed

from leftfold import Folded
from leftfold.runtime.errors import OperatorError
from leftfold.runtime.fix import gaps
from leftfold.runtime.fix.config import FixConfig
from leftfold.runtime.fix.conversation import Refused
from leftfold.runtime.fix.dictionary import Dictionary
from leftfold.runtime.fix.members import Members
from leftfold.runtime.fix.requests import Translator

TRANSLATOR = Translator(Member, "VENUE")


@pytest.fixture
def fold():
    return Folded(app)


@pytest.fixture
def bank(fold):
    peer = FoldedPeer(fold, TRANSLATOR)
    assert peer.log_on("553=ann|554=hunter2|")[35] == "A"
    return peer


def test_failures_within_a_batch_keep_the_order_and_cause_no_resend(bank):
    symbols = ["OK", "BUG", "OK", "WRONG", "BUG", "CLOSED", "OK"] * 3
    orders = [bank.message("D", f"11={id}|55={symbol}|") for id, symbol in enumerate(symbols)]

    bank.write(b"".join(orders) + bank.message("5"))

    for id, symbol in enumerate(symbols):
        expected = ("8", str(id), None) if symbol == "OK" else ("j", None, str(id))
        assert bank.next(35, 11, 379) == expected
    assert bank.next(35) == ("5",) and bank.receive() is None
    assert [counter for counter, _ in bank.reports] == ["failed"] * 9


@pytest.mark.campaign
def test_a_batch_of_failures_is_not_sent_over_and_over(fold, bank):
    before = len(fold.log)

    bank.write(b"".join(bank.message("D", f"11={id}|55=BUG|") for id in range(100)))

    assert len(fold.log) - before < 600
    assert [bank.next(379)[0] for _ in range(100)] == [str(id) for id in range(100)]


def test_no_password_reaches_the_log(fold, bank):
    bank.send("D", "11=a|554=hunter2|925=hunter2|")
    bank.send("BE", "553=ann|554=hunter2|")
    bank.send("A", "98=0|108=x|554=hunter2|")

    assert [bank.next(35)[0] for _ in range(3)] == ["8", "j", "3"]
    assert not any(b"hunter2" in entry.body + entry.egress for entry in fold.log)


def test_an_oversized_message_is_rejected_and_uses_its_number(bank):
    bank.send("D", f"11=a|58={'x' * 100_000}|")
    bank.send("D", "11=b|")

    assert bank.next(35, 45, 58) == ("3", "2", "Message too large")
    assert bank.next(35, 11) == ("8", "b")


def test_a_message_without_a_number_ends_the_session(bank):
    bank.write(completed("8=FIX.4.4|35=0|49=BANK|56=VENUE|"))

    assert bank.next(35, 58) == ("5", "MsgSeqNum is missing or not a number")


def test_messages_beyond_those_held_are_requested_again(fold, bank, monkeypatch):
    monkeypatch.setattr(gaps, "EARLY_MAX", 2)
    for number in range(3, 8):
        bank.send("D", f"11={number}|", number)
    assert bank.next(35, 7, 16) == ("2", "2", "0") and bank.is_quiet()

    bank.send("D", "11=2|", 2)

    assert [bank.next(11)[0] for _ in range(3)] == ["2", "3", "4"]
    assert bank.next(35, 7) == ("2", "5")
    assert fold.at(Member, "BANK").counts()[:2] == (3, 3)


def test_one_request_covers_all_gaps_before_the_resend_begins(bank):
    for number in (3, 5):
        bank.send("D", f"11={number}|", number)
    assert bank.next(35, 7, 16) == ("2", "2", "0")

    for number in (2, 4):
        bank.send("D", f"11={number}|", number)

    assert [bank.next(11)[0] for _ in range(4)] == [*"2345"] and bank.is_quiet()


def test_a_member_continues_at_another_acceptor_and_the_old_connection_is_ignored(fold, bank):
    bank.send("D", "11=a|")
    bank.kill_acceptor()
    again = FoldedPeer(fold, TRANSLATOR, number=bank.number)

    assert again.log_on()[34] == "3"
    bank.conversation.feed(bank.message("D", "11=late|", 4), 0, bank.time_s())
    fold.ask("BANK", *bank.conversation.next_batch())

    assert bank.next(35) == ("8",) and bank.receive() is None
    assert fold.at(Member, "BANK").counts() == (1, 1, 2, 1)


@pytest.mark.parametrize("flags", ["", "141=Y|"])
def test_a_second_engine_cannot_displace_the_first(fold, bank, flags):
    assert FoldedPeer(fold, TRANSLATOR).log_on(flags) is None

    bank.send("D", "11=a|")
    assert bank.next(35, 34) == ("8", "2")


def test_a_logon_whose_number_is_too_low_is_told_so(fold, bank):
    bank.close()

    logout = FoldedPeer(fold, TRANSLATOR).log_on()

    assert logout[58] == "MsgSeqNum too low, expecting 2 but received 1"
    assert fold.at(Member, "BANK").counts()[2:] == (1, 1)


@pytest.mark.parametrize("is_ours", [False, True])
def test_only_a_member_whose_events_were_lost_is_disconnected(fold, bank, is_ours):
    fold.at(Member, "BANK" if is_ours else "OTHER").order(NewOrder(client_id="a"))
    bank.connection._events_read = len(fold.events)

    bank.conversation.events_lost()

    message = bank.receive()
    assert message is None if is_ours else message[35] == "0"
    assert fold.actor(Member, "BANK").is_logged_on != is_ours


def test_the_operator_hears_of_rejects_and_of_forgotten_messages(bank, monkeypatch):
    monkeypatch.setattr(Member, "kept_max", 0)
    bank.send("D", "11=a|")
    bank.send("j", "45=2|58=unknown order|372=8|380=1|")
    bank.send("2", "7=1|16=0|")

    assert [bank.next(35, 36) for _ in range(2)] == [("8", None), ("4", "3")] and bank.is_quiet()
    assert bank.reports == [
        ("rejected_by_member", "rejected message '2': 'unknown order'"),
        ("forgotten", "asked for messages that are no longer kept"),
    ]


@pytest.mark.parametrize(
    ("text", "advice"),
    [
        ("[BANK]", "password of .BANK. must be a quoted string"),
        ("[BANK]\npassword = hunter2", r"not valid TOML \(at line 2"),
        ('[BANK]\npassword = "hunter2"\nrate = 0', "positive number"),
        ('[BANK]\npassword = "hunter2"\nreset = true', "no setting reset"),
        ('BANK = "hunter2"', "not a member's table"),
    ],
)
def test_a_mistake_among_the_members_is_named_without_the_password(tmp_path, text, advice):
    (tmp_path / "members.toml").write_text(text)

    with pytest.raises(OperatorError, match=advice) as raised:
        Members(tmp_path / "members.toml")

    assert "hunter2" not in str(raised.value)


def test_a_sub_id_can_have_a_session_and_a_certificate_can_replace_a_password(tmp_path):
    text = '[BANK]\npassword = ""\n["BANK/DESK"]\ncertificate = "desk.example"'
    (tmp_path / "members.toml").write_text(text)
    admit = Members(tmp_path / "members.toml").admit

    assert admit("BANK", "OTHER", "")[:3] == ("BANK", False, False)
    assert admit("BANK", "DESK", "", ["desk.example"])[:3] == ("BANK/DESK", False, True)
    for sub_id, names in [("DESK", None), ("DESK", ["BANK"]), ("", ["desk.example"]), ("", [])]:
        with pytest.raises(Refused, match="certificate"):
            admit("BANK", sub_id, "", names)


def test_a_member_that_has_fallen_silent_can_log_on_elsewhere(fold):
    first = FoldedPeer(fold, TRANSLATOR)
    first.log_on(heartbeat_s=30)
    assert [first.next(35) for _ in "12"] == [("0",), ("1",)]
    began_s = first.time_s()

    assert FoldedPeer(fold, TRANSLATOR, number=2).log_on()[35] == "A"

    assert first.receive() is None and first.time_s() - began_s < 3


def test_only_as_many_messages_go_as_the_rate_allows(bank):
    talk = bank.conversation
    talk.feed(b"".join(bank.message("D", f"11={id}|") for id in range(9)), 0, bank.time_s())
    talk.close("It closed the connection")

    assert [len(talk.next_batch(room=room)) for room in (0, 4)] == [0, 4]


def test_other_machines_need_passwords_and_tls(tmp_path):
    options = {"connect": "", "comp_id": "VENUE", "host": "0.0.0.0"}

    with pytest.raises(OperatorError, match="--members"):
        FixConfig(**options, insecure=True)
    with pytest.raises(OperatorError, match="--tls-certificate"):
        FixConfig(**options, members=tmp_path)


@pytest.mark.parametrize("text", ["<fix", '<fix major="4" minor="2"/>'])
def test_a_file_that_is_not_a_dictionary_is_refused(tmp_path, text):
    (tmp_path / "FIX44.xml").write_text(text)

    with pytest.raises(OperatorError, match=r"not a FIX 4\.4 dictionary"):
        Dictionary.read(tmp_path / "FIX44.xml")
