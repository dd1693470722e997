"""FIX 4.4, volume 2: a test for each of its test cases that applies to an acceptor, named by its number,
and for the transitions of its state matrix. There is no dictionary unless a case needs one.

Of case 17, only the refusal of encryption and the place of a signature apply. Case 14 n needs
encryption, and 18 b a profile of third parties.
"""

import pytest
from fix_desk import Member, NewOrder, app
from fix_engines.cases import DICTIONARY, needs_cases
from fix_engines.peers import FoldedPeer, completed, stamp

from leftfold import Folded
from leftfold.runtime.fix.conversation import Admission, Refused
from leftfold.runtime.fix.dictionary import Dictionary
from leftfold.runtime.fix.requests import Translator

TRANSLATOR = Translator(Member, "VENUE")


@pytest.fixture
def fold():
    fold = Folded(app)
    yield fold
    assert not fold.machine.failures.counts


@pytest.fixture
def stranger(fold):
    return FoldedPeer(fold, TRANSLATOR)


@pytest.fixture
def bank(stranger):
    assert stranger.log_on(heartbeat_s=30)[35] == "A"
    return stranger


def again(peer, offset_s=0):
    return f"43=Y|122={stamp(peer.time_s() + offset_s)}|"


def altered(peer, old, new, type="0", body=""):
    """A message with the right length and checksum, in which some text is replaced."""
    header = f"35={type}|34={peer.number}|49=BANK|52={stamp(peer.time_s())}|56=VENUE|"
    peer.number += 1
    return completed(f"8=FIX.4.4|{header}{body}".replace(old, new))


def next_in(fold):
    return fold.at(Member, "BANK").fix_status().next_in


def warnings(peer):
    return [counter for counter, sentence in peer.reports if sentence]


# Logon


def test_1s_a_valid_logon_is_answered(stranger):
    stranger.send("A", "98=0|108=45|")

    assert stranger.next(35, 34, 108, 49, 56) == ("A", "1", "45", "VENUE", "BANK")


def test_1s_a_logon_that_is_too_high_is_followed_by_a_resend_request(stranger):
    stranger.send("A", "98=0|108=30|", 5)

    assert [stranger.next(35, 7, 16) for _ in "12"] == [("A", None, None), ("2", "1", "0")]


@pytest.mark.parametrize(("number", "flags"), [(1, ""), (2, ""), (50, ""), (1, "141=Y|")])
def test_1s_b_a_duplicate_identity_is_closed_and_costs_no_number(fold, bank, number, flags):
    assert FoldedPeer(fold, TRANSLATOR, number=number).log_on(flags) is None

    bank.send("D", "11=a|")
    assert bank.next(35, 34) == ("8", "2")
    assert fold.at(Member, "BANK").counts()[2:] == (1, 0)


def test_1s_c_an_unknown_identity_is_closed_without_a_word(fold):
    def admit(*credentials):
        raise Refused("It is not a member")

    assert FoldedPeer(fold, TRANSLATOR, admit).log_on() is None
    assert not [*fold.events]


@pytest.mark.parametrize(
    ("old", "new", "text"),
    [
        ("108=30", "108=-10", "(out of range) for this tag: tag 108"),
        ("98=0|", "", "Required tag missing: tag 98"),
        ("98=0", "98=1", "tag 98"),  # 17 b
        ("34=1|", "", "Required tag missing: tag 34"),
        ("34=1|", "34=0|", "tag 34"),
        ("108=30|", "108=30|108=30|", "more than once: tag 108"),
        ("|52=20", "|52=19", "SendingTime accuracy problem"),
    ],
)
def test_1s_d_an_invalid_logon_is_told_its_fault(fold, stranger, old, new, text):
    stranger.write(altered(stranger, old, new, "A", "98=0|108=30|"))

    type, reason = stranger.next(35, 58)
    assert type == "5" and text in reason and stranger.receive() is None
    assert fold.at(Member, "BANK").counts()[2:] == (0, 0)


def test_1s_d_an_invalid_logon_does_not_disturb_a_live_session(fold, bank):
    assert FoldedPeer(fold, TRANSLATOR, number=2).log_on(heartbeat_s=-1) is None

    bank.send("1", "112=x|")
    assert bank.next(35, 34) == ("0", "2")


def test_1s_d_a_member_that_anybody_could_claim_to_be_is_told_nothing(fold):
    peer = FoldedPeer(fold, TRANSLATOR, lambda name, *_: Admission(name, is_trusted=False))

    assert peer.log_on(heartbeat_s=-1) is None


def test_2s_a_first_message_that_is_no_logon_closes_the_connection(stranger):
    stranger.send("0")

    assert stranger.receive() is None and "not a Logon" in stranger.conversation.reason


def test_a_logon_that_resets_must_have_the_number_1(stranger):
    stranger.number = 7

    assert stranger.log_on("141=Y|")[58].endswith("tag 34")


def test_a_logon_within_a_session_resets_it_and_sets_the_interval(fold, bank):
    bank.send("0")
    bank.number = 1

    assert bank.log_on("141=Y|", heartbeat_s=5)[34] == "1"

    began_s = bank.time_s()
    assert bank.next(35, 34) == ("0", "2") and bank.time_s() - began_s == 5


def test_a_second_logon_without_a_reset_ends_the_session(bank):
    assert bank.log_on()[58] == "Already logged on" and bank.receive() is None


def test_next_expected_gets_what_is_missing_without_a_request(fold, bank):
    for id in "ab":
        bank.send("D", f"11={id}|")
    bank.close()
    bank = FoldedPeer(fold, TRANSLATOR, number=4)

    assert bank.log_on("789=3|")[789] == "5"

    assert bank.next(35, 34, 11, 43) == ("8", "3", "b", "Y")
    assert bank.next(35, 34, 36) == ("4", "4", "5") and bank.is_quiet()


def test_next_expected_in_our_logon_replaces_a_resend_request(fold, stranger):
    stranger.number = 2

    assert stranger.log_on("789=1|")[789] == "1" and stranger.is_quiet()

    stranger.send("D", f"{again(stranger)}11=a|", 1)
    assert stranger.next(11) == ("a",) and next_in(fold) == 3


def test_next_expected_above_what_was_sent_is_refused(stranger):
    text = stranger.log_on("789=500|")[58]

    assert text == "NextExpectedMsgSeqNum too high, expecting 1 but received 500"


# The header


def test_2_a_h_j_l_n_p_s_3_a_d_5_a_valid_heartbeat_is_accepted(fold, bank):
    bank.send("0")

    assert bank.is_quiet() and next_in(fold) == 3 and not bank.reports


def test_2_b_a_number_that_is_too_high_waits_for_the_missing_ones(bank):
    bank.send("D", "11=b|", 3)
    assert bank.next(35, 7, 16) == ("2", "2", "0") and bank.is_quiet()

    bank.send("D", f"{again(bank)}11=a|", 2)

    assert [bank.next(11) for _ in "ab"] == [("a",), ("b",)]


@pytest.mark.parametrize(("type", "body"), [("0", ""), ("D", "11=a|"), ("4", "123=Y|36=9|")])
def test_2_c_10_d_a_number_that_is_too_low_ends_the_session(bank, type, body):
    bank.send(type, body, 1)

    assert bank.next(35, 58) == ("5", "MsgSeqNum too low, expecting 2 but received 1")
    assert bank.receive() is None


@pytest.mark.parametrize(
    "garble",
    [
        lambda message: message.replace(b"35=0", b"35=0x"),  # 2 m
        lambda message: completed("8=FIX.4.4|34=2|35=0|49=BANK|56=VENUE|"),  # 2 t
        lambda message: message[:-4] + b"256\x01",  # 3 b
        lambda message: message[:-4] + b"1\x01",  # 3 e
        lambda message: completed("8=FIX.4.4|35=0|34=2|4x9=BANK|56=VENUE|"),  # 2 d, 3 c
    ],
)
def test_2_d_m_t_3_b_c_e_a_garbled_message_is_skipped_with_a_warning(fold, bank, garble):
    bank.write(garble(bank.message("0")))
    assert bank.is_quiet() and next_in(fold) == 2 and warnings(bank) == ["garbled"]

    bank.send("1", "112=x|", 2)

    assert bank.next(35, 112) == ("0", "x")


def test_a_message_that_stays_garbled_ends_the_session(bank):
    bank.send("0", number=3)

    for _ in range(3):
        assert bank.next(35, 7) == ("2", "2")
        bank.write(bank.message("0", again(bank), 2)[:-4] + b"256\x01")
        bank.send("0", again(bank), 3)

    assert bank.next(58) == ("Message 2 is still missing or garbled after 3 ResendRequests",)


def test_2_e_a_duplicate_runs_only_if_it_has_not_been_received(fold, bank):
    for _ in "12":
        bank.send("D", f"{again(bank, -1)}11=a|", 2)

    assert bank.next(11) == ("a",) and bank.is_quiet() and next_in(fold) == 3


def test_2_f_a_duplicate_from_the_future_is_rejected(fold, bank):
    bank.send("D", f"{again(bank, 10)}11=a|")

    assert bank.next(35, 373) == ("3", "10") and bank.next(35) == ("5",) and next_in(fold) == 3


def test_2_i_another_version_ends_the_session(bank):
    bank.write(altered(bank, "FIX.4.4", "FIX.4.2"))

    assert bank.next(35, 58) == ("5", "Incorrect BeginString") and bank.receive() is None


@pytest.mark.parametrize(
    ("old", "new", "reason", "text"),
    [
        ("49=BANK", "49=FUND", "9", "CompID problem"),
        ("56=VENUE", "56=OTHER", "9", "CompID problem"),
        ("|52=20", "|52=19", "10", "SendingTime accuracy problem"),
    ],
)
def test_2_k_o_a_wrong_comp_id_or_time_ends_the_session(fold, bank, old, new, reason, text):
    bank.write(altered(bank, old, new))

    assert bank.next(35, 45, 373) == ("3", "2", reason) and bank.next(35, 58) == ("5", text)
    assert bank.receive() is None and next_in(fold) == 3


@pytest.mark.parametrize("type", ["E", "AE", "U7"])
def test_2_r_a_type_without_a_handler_gets_a_business_reject(fold, bank, type):
    bank.send(type)

    assert bank.next(35, 372, 380) == ("j", type, "3") and next_in(fold) == 3


@pytest.mark.parametrize(
    ("type", "body", "reason", "tag"),
    [
        ("D", "43=Y|11=a|", 1, 122),  # 2 g
        ("*", "", 11, None),  # 2 q
        ("ZZ", "", 11, None),
        ("D", "11=a|0=x|", 0, 0),  # 14 a
        ("D", "55=X|", 1, 11),  # 14 b
        ("1", "", 1, 112),
        ("D", "11=a|55=|", 4, 55),  # 14 d
        ("D", "11=a|54=Z|", 5, 54),  # 14 e
        ("2", "7=5|16=3|", 5, 16),
        ("2", "7=-1|16=0|", 5, 7),
        ("D", "11=a|38=+1|", 6, 38),  # 14 f
        ("D", "11=a|354=2|355=abcdef|", 6, 355),
        ("D", "11=a|354=900|355=a|", 6, 355),
        ("D", "11=a|50=DESK|", 14, 50),  # 14 g
        ("D", "93=1|89=x|11=a|", 14, 11),
        ("D", "11=a|11=b|", 13, 11),  # 14 h
        ("1", "112=a|112=b|", 13, 112),
        ("D", "11=a|453=2|448=x|", 16, 453),  # 14 i
        ("D", "11=a|453=1|447=D|448=x|", 15, 447),  # 14 j
        ("D", "11=a|58=one|two|", 17, 58),  # 14 k
    ],
)
def test_2_g_q_14_an_invalid_message_uses_its_number(fold, bank, type, body, reason, tag):
    bank.send(type, body)

    assert bank.next(35, 45, 373) == ("3", "2", str(reason)) and warnings(bank) == ["invalid"]
    bank.send("2", "7=2|16=2|")
    assert bank.next(35, 43, 371) == ("3", "Y", None if tag is None else str(tag))
    assert next_in(fold) == 4 and fold.at(Member, "BANK").counts()[1] == 0


def test_14_a_a_tag_that_is_no_number_is_rejected_when_it_is_resent(fold, bank):
    bank.send("D", f"{again(bank)}11=a|x=y|")

    assert bank.next(35, 373) == ("3", "0") and next_in(fold) == 3


@needs_cases
def test_14_a_c_a_dictionary_knows_which_tags_are_defined(fold):
    bank = FoldedPeer(fold, Translator(Member, "VENUE", Dictionary.read(DICTIONARY)))
    bank.log_on()

    bank.send("0", "9999=x|")
    bank.send("0", "55=x|")

    assert [bank.next(373, 371) for _ in "12"] == [("0", "9999"), ("2", "55")]


def test_14_m_the_app_can_say_that_a_conditional_field_is_missing(fold, bank):
    bank.send("D", "11=a|55=LIMIT|")

    assert bank.next(35, 379, 380) == ("j", "a", "5") and next_in(fold) == 3


def test_15_17_c_fields_may_come_in_any_order_and_with_a_signature(bank):
    bank.send("D", "55=X|38=2|11=a|93=1|89=x|")

    assert bank.next(35, 11, 55) == ("8", "a", "X")


def test_18_a_third_parties_are_accepted_and_a_reject_goes_back_through_them(bank):
    bank.send("D", "115=FUND|11=a|")
    bank.send("D", "115=FUND|50=ANN|")

    assert bank.next(35) == ("8",) and bank.next(35, 128, 57) == ("3", "FUND", "ANN")


def test_the_sub_ids_of_the_logon_address_every_message_once(stranger):
    stranger.send("A", "50=DESK|57=SPOT|142=LDN|98=0|108=0|")
    stranger.send("D", "11=a|")
    stranger.send("2", "7=2|16=2|")
    stranger.send("D", "50=ANN|")

    for type, target in zip("A883", ["DESK", "DESK", "DESK", "ANN"], strict=True):
        fields = stranger.fields()
        address = sorted(field for field in fields if field[0] in (35, 50, 57, 143))
        assert address == [(35, type), (50, "SPOT"), (57, target), (143, "LDN")]


def test_a_member_can_have_its_times_in_microseconds(fold):
    bank = FoldedPeer(fold, TRANSLATOR, lambda name, *_: Admission(name, microseconds=True))
    fold.advance(ns=123_456_000)
    bank.log_on()

    bank.send("2", "7=1|16=0|")

    assert [time[-7:] for time in bank.next(52, 122)] == [".123456"] * 2


# Heartbeats


def test_4_a_6_silence_brings_a_heartbeat_a_test_request_and_the_end(bank):
    began_s = bank.time_s()

    seen = [((bank.receive() or {}).get(35), bank.time_s() - began_s) for _ in range(3)]

    assert seen == [("0", 30), ("1", 36), (None, 72)]


def test_4_b_a_test_request_is_answered_with_its_id(bank):
    bank.send("1", "112=are you there|")

    assert bank.next(35, 112) == ("0", "are you there")


def test_6_only_the_answer_with_the_same_id_confirms_what_was_sent(fold, bank):
    bank.next()
    number, id = bank.next(34, 112)

    bank.send("0", "112=other|")
    assert fold.at(Member, "BANK").fix_status().confirmed == 0
    bank.send("0", f"112={id}|")
    assert fold.at(Member, "BANK").fix_status().confirmed == int(number)


def test_7_a_reject_uses_its_number(fold, bank):
    bank.send("3", "45=1|")

    assert bank.is_quiet() and next_in(fold) == 3


# Resends and sequence resets


def test_8_a_resend_has_the_reports_and_gap_fills_for_the_rest(fold, bank):
    bank.send("D", "11=a|")
    bank.send("1", "112=x|")
    (first_sent,), _ = bank.next(52), bank.next()
    fold.advance(seconds=1)

    bank.send("2", "7=1|16=999999|")

    resent = [bank.receive() for _ in range(3)]
    assert [(each[35], each[34], each[43], each.get(36)) for each in resent] == [
        ("4", "1", "Y", "2"),
        ("8", "2", "Y", None),
        ("4", "3", "Y", "4"),
    ]
    assert resent[1][122] == first_sent < resent[1][52]


def test_10_a_a_gap_fill_that_is_too_high_leaves_a_gap(bank):
    bank.send("4", "123=Y|36=20|", 10)

    assert bank.next(35, 7) == ("2", "2")


@pytest.mark.parametrize(
    ("body", "number", "expected", "is_rejected"),
    [
        ("123=Y|36=20|", 2, 20, False),  # 10 b
        ("43=Y|123=Y|36=20|", 1, 2, False),  # 10 c
        ("123=Y|36=2|", 2, 3, True),  # 10 e
        ("36=20|", 77, 20, False),  # 9, 11 a
        ("123=N|36=2|", 0, 2, False),  # 11 b
        ("36=1|", 2, 2, True),  # 11 c
    ],
)
def test_9_10_11_a_sequence_reset_only_moves_on(fold, bank, body, number, expected, is_rejected):
    bank.send("4", body, number)

    assert not is_rejected or bank.next(35, 373) == ("3", "5")
    assert bank.is_quiet() and next_in(fold) == expected


def test_16_messages_for_a_member_that_is_away_are_resent_after_its_logon(fold, bank):
    bank.close()
    fold.at(Member, "BANK").order(NewOrder(client_id="a"))
    fold.advance(seconds=60)
    bank = FoldedPeer(fold, TRANSLATOR, number=2)

    assert bank.log_on()[34] == "3"
    bank.send("2", "7=2|16=0|")

    assert bank.next(11, 43, 52) == ("a", "Y", stamp(bank.time_s()))


def test_19_a_handler_sees_the_flags_and_the_times(fold, bank):
    first_sent = stamp(bank.time_s() - 5)

    bank.send("U1", f"97=Y|43=Y|122={first_sent}|")

    assert bank.next(35, 148) == ("B", "True True 5.0")


def test_20_a_resend_request_is_served_while_our_own_is_open(bank):
    bank.send("D", "11=a|")
    bank.send("0", number=5)
    assert [bank.next(35) for _ in "12"] == [("8",), ("2",)]

    bank.send("2", "7=2|16=2|", 6)

    assert bank.next(11, 43) == ("a", "Y") and bank.next(35, 7) == ("2", "3")


# Logout


def test_12_13_a_our_logout_waits_for_the_answer_and_serves_resends(fold, bank):
    bank.send("D", "11=a|")
    fold.at(Member, "BANK").dismiss("closing")
    assert [bank.next(35, 58) for _ in "12"] == [("8", None), ("5", "closing")]
    assert fold.at(Member, "BANK").counts()[3] == 1

    bank.send("2", "7=2|16=2|")
    assert bank.next(11, 43) == ("a", "Y")
    bank.send("5")

    assert bank.conversation.is_over and bank.receive() is None
    assert next_in(fold) == 5 and fold.at(Member, "BANK").counts()[3] == 1


def test_12_an_unanswered_logout_ends_the_connection_with_a_warning(fold, bank):
    fold.at(Member, "BANK").dismiss()
    began_s = bank.time_s()

    assert bank.next(35) == ("5",) and bank.receive() is None

    assert bank.time_s() - began_s == 5
    assert "BANK: It did not answer our Logout" in [
        each.message.reason for each in fold.events[-2:]
    ]


def test_14_l_an_order_after_our_logout_is_rejected_at_the_next_logon(fold, bank):
    fold.at(Member, "BANK").dismiss()
    bank.send("D", "11=late|")
    bank.send("5")
    assert bank.next(35) == ("5",) and bank.receive() is None
    bank = FoldedPeer(fold, TRANSLATOR, number=bank.number)

    assert bank.log_on()[34] == "3" and bank.next(35, 379, 380) == ("j", "late", "4")
    assert fold.at(Member, "BANK").counts()[1] == 0


def test_13_b_a_logout_is_confirmed(fold, bank):
    bank.send("5")

    assert bank.next(35) == ("5",) and bank.receive() is None and next_in(fold) == 3


@pytest.mark.parametrize("last", [None, "123=Y|36=5|"])
def test_a_logout_behind_a_gap_is_confirmed_once_that_is_filled(fold, bank, last):
    bank.send("5", number=4)
    assert bank.next(35, 7) == ("2", "2") and bank.is_quiet()

    bank.send("D", f"{again(bank)}11=a|", 2)
    bank.send("4" if last else "0", f"{again(bank)}{last or ''}", 3)

    assert bank.conversation.is_over and next_in(fold) == 5
    assert [bank.next(35) for _ in "12"] == [("8",), ("5",)]


@pytest.mark.campaign
def test_a_logout_behind_a_gap_that_stays_is_confirmed_too(fold, bank):
    bank.send("5", number=4)

    assert [bank.next(35) for _ in "12"] == [("2",), ("5",)] and next_in(fold) == 2
