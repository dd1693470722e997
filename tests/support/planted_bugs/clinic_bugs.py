"""Ten slips in clinic.py, each with a short history that shows it, and the app's happy path."""

from datetime import UTC, datetime, timedelta

from . import Bug, Call, Finish, RunJobs

NINE, TEN, ELEVEN = (datetime(2023, 11, 15, hour, tzinfo=UTC) for hour in (9, 10, 11))


def booking(start):
    return [
        Call("Doctor.offer", "dee", caller="dee", start=start),
        Call("Patient.book", "ann", caller="ann", doctor="dee", start=start),
    ]


def cover(insurer):
    return [
        Call("Insurer.sign", insurer, caller="reception", percent=80),
        Call("Patient.insure", "ann", caller="ann", insurer=insurer),
        Finish("CheckCover", True),
    ]


def confirmed(fee):
    return [
        Call("Clinic.open", "main", caller="reception"),
        Call("Doctor.hire", "dee", caller="reception", fee=fee),
        Call("Patient.register", "ann", caller="ann", name="Ann"),
        *cover("mutual"),
        *booking(NINE),
        Call("Visit.confirm", 1, caller="ann"),
    ]


CONFIRMED = confirmed(fee=3_000)
TREAT = [
    timedelta(hours=10, minutes=40),
    Call("Visit.check_in", 1, caller="reception"),
    Call("Visit.treat", 1, caller="dee", quarters=2),
]
TREATED = [*CONFIRMED, *TREAT]
CLAIM_NOW = Call("Clinic.claim_now", "main", caller="reception")
CLAIMED = [*TREATED, CLAIM_NOW, RunJobs(10)]
DENY = Finish("Claim", False)
APPEAL = Call("Visit.appeal", 1, caller="ann")
PAY = Call("Patient.pay", "ann", caller="ann")

HAPPY_PATH = [*CLAIMED, Finish("Claim", True), PAY, Finish("Collect", True)]

BUGS = {
    "one_appointment_too_many": Bug(
        "self.open_visits < OPEN_VISITS_MAX",
        "self.open_visits <= OPEN_VISITS_MAX",
        [*CONFIRMED, *booking(TEN), *booking(ELEVEN)],
    ),
    "cancelled_visit_is_called_off": Bug(
        "        if self.stage is Stage.CONFIRMED:\n    ",
        "",
        [
            *CONFIRMED,
            Call("Doctor.call_in_sick", "dee", caller="dee"),
            Call("Visit.cancel", 1, caller="ann"),
            RunJobs(10),
        ],
    ),
    "move_frees_the_wrong_doctor": Bug(
        "former = Doctor.at(self.doctor)",
        "former = Doctor.at(doctor)",
        [
            *CONFIRMED,
            Call("Doctor.hire", "eve", caller="reception", fee=3_000),
            Call("Doctor.offer", "eve", caller="eve", start=TEN),
            Call("Visit.move", 1, caller="ann", doctor="eve", start=TEN),
        ],
    ),
    "own_share_loses_a_cent": Bug(
        "owed += self.price - self.covered",
        "owed += self.price * (100 - percent) // 100",
        [*confirmed(fee=2_999), *TREAT],
    ),
    "two_jobs_claim_twice": Bug(
        "        if self.stage is Stage.TREATED:\n    ",
        "",
        [*TREATED, CLAIM_NOW, CLAIM_NOW, RunJobs(10)],
    ),
    "claim_goes_to_the_new_insurer": Bug(
        "Insurer.at(self.insurer).claimed += ",
        "Insurer.at(Patient.at(self.patient).insurer).claimed += ",
        [*TREATED, *cover("union"), CLAIM_NOW, RunJobs(10)],
    ),
    "claim_is_closed_at_the_new_rate": Bug(
        "claimed -= claim.cents",
        "claimed -= self.price * Insurer.at(self.insurer).percent // 100",
        [*CLAIMED, Call("Insurer.renegotiate", "mutual", caller="reception", percent=60), DENY],
    ),
    "patient_is_charged_after_an_appeal": Bug(
        "        self.context.cancel_timer(self.deadline)\n        self.has_appealed",
        "        self.has_appealed",
        [*CLAIMED, DENY, APPEAL, Finish("Claim", True), timedelta(days=14)],
    ),
    "lost_appeal_charges_nobody": Bug(
        "            self.charge_patient()\n",
        "            self.stage = Stage.SETTLED\n",
        [*CLAIMED, DENY, APPEAL, DENY],
    ),
    "declined_card_replaces_the_debt": Bug(
        "self.owed += collect.cents",
        "self.owed = collect.cents",
        [*CLAIMED, PAY, DENY, APPEAL, DENY, Finish("Collect", False)],
    ),
}
