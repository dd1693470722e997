"""A clinic: doctors' hours, appointments that must be confirmed, and claims to insurers."""

from dataclasses import field
from datetime import datetime, timedelta
from enum import StrEnum, auto

from leftfold import (
    Actor,
    App,
    Effect,
    GaveUp,
    Rejected,
    command,
    effect,
    index,
    invariant,
    on_result,
    query,
    timer,
)

CONFIRM_WITHIN = timedelta(minutes=10)
NOTICE = timedelta(hours=2)
ARRIVE_WITHIN = timedelta(minutes=30)  # before or after the start
APPEAL_WITHIN = timedelta(days=14)
HORIZON = timedelta(days=60)
OPEN_VISITS_MAX = 2
NO_SHOW_CENTS = 2_500


def require(condition: object, reason: str) -> None:
    if not condition:
        raise Rejected(reason)


def staff() -> list[str]:
    return ["reception"]


class Stage(StrEnum):
    HELD = auto()
    CONFIRMED = auto()
    ARRIVED = auto()
    TREATED = auto()
    CLAIMED = auto()
    DENIED = auto()
    SETTLED = auto()
    CANCELLED = auto()
    MISSED = auto()


OPEN = (Stage.HELD, Stage.CONFIRMED, Stage.ARRIVED)


@effect
class CheckCover(Effect[bool]):
    insurer: str


@effect
class Claim(Effect[bool]):  # false if the insurer denies it
    visit: int
    cents: int


@effect
class Collect(Effect[bool]):  # false if the card is declined
    cents: int


class Clinic(Actor[str], allow=staff):
    last_visit: int = 0
    cash: int = 0

    @command(creates=True)
    def open(self) -> None:
        require(self.key == "main", "there is only one clinic")
        self.context.schedule(Clinic.end_day(), "0 20 * * *", zone="UTC")

    @timer
    def end_day(self) -> None:
        self.context.for_each(Visit.claim(), stage=Stage.TREATED)

    @command
    def claim_now(self) -> None:
        self.end_day()


class Insurer(Actor[str], allow=staff):
    percent: int
    claimed: int = 0

    @command(creates=True)
    def sign(self, percent: int) -> None:
        require(Clinic.exists("main"), "the clinic is not open")
        self.renegotiate(percent)

    @command
    def renegotiate(self, percent: int) -> None:
        require(50 <= percent <= 90, "an insurer covers 50 to 90 percent")
        self.percent = percent

    @invariant
    def owes_the_open_claims(self) -> bool:
        visits = Visit.find(stage=Stage.CLAIMED, insurer=self.key)
        return self.claimed == sum(visit.covered for visit in visits)


class Doctor(Actor[str], allow="owner"):
    fee: int  # for each quarter of an hour
    free: list[datetime] = field(default_factory=list)
    taken: list[datetime] = field(default_factory=list)

    @command(creates=True, allow=staff)
    def hire(self, fee: int) -> None:
        require(1_000 <= fee <= 50_000, "the fee is out of range")
        self.fee = fee

    @command
    def offer(self, start: datetime) -> None:
        now = self.context.now
        require(now + NOTICE <= start <= now + HORIZON, "that is too soon or too late")
        require(start not in self.free + self.taken, "that time is already on offer")
        self.free.append(start)

    @command
    def call_in_sick(self) -> None:
        self.free.clear()
        self.context.for_each(Visit.call_off(), doctor=self.key, stage=Stage.CONFIRMED)

    @command(internal=True)
    def take(self, start: datetime) -> None:
        require(start in self.free and start > self.context.now, "that time is not free")
        self.free.remove(start)
        self.taken.append(start)

    @query(allow="users")
    def hours(self) -> list[datetime]:
        return sorted(self.free)

    @invariant
    def expects_the_open_visits(self) -> bool:
        starts = [visit.start for visit in Visit.find(doctor=self.key) if visit.stage in OPEN]
        return sorted(starts) == sorted(self.taken)


class Patient(Actor[str], allow="owner"):
    name: str
    insurer: str | None = None
    open_visits: int = 0
    owed: int = 0
    collecting: int = 0
    paid: int = 0

    @command(creates=True)
    def register(self, name: str) -> None:
        require(name.strip(), "a patient needs a name")
        self.name = name

    @command
    def insure(self, insurer: str) -> None:
        require(Insurer.exists(insurer), "we have no contract with that insurer")
        self.context.start(CheckCover(insurer))

    @on_result
    def cover_checked(self, check: CheckCover, result: bool | GaveUp) -> None:
        if result is True:
            self.insurer = check.insurer

    @command
    def book(self, doctor: str, start: datetime) -> int:
        require(self.insurer is not None, "your cover has not been checked")
        require(self.open_visits < OPEN_VISITS_MAX, "you have enough appointments")
        require(Doctor.exists(doctor), "no such doctor")
        Doctor.at(doctor).take(start)
        self.open_visits += 1
        clinic = Clinic.at("main")
        clinic.last_visit += 1
        Visit.at(clinic.last_visit).hold(self.key, self.insurer, doctor, start)
        return clinic.last_visit

    @command
    def pay(self) -> None:
        require(self.owed > 0, "you owe nothing")
        self.context.start(Collect(self.owed))
        self.collecting += self.owed
        self.owed = 0

    @on_result
    def collected(self, collect: Collect, result: bool | GaveUp) -> None:
        self.collecting -= collect.cents
        if result is True:
            self.paid += collect.cents
            Clinic.at("main").cash += collect.cents
        else:
            self.owed += collect.cents

    @invariant
    def agrees_with_the_visits(self) -> None:
        visits = Visit.find(patient=self.key)
        assert self.open_visits == sum(visit.stage in OPEN for visit in visits) <= OPEN_VISITS_MAX
        charged = sum(visit.price - visit.covered for visit in visits)
        assert self.owed + self.collecting + self.paid == charged


class Visit(Actor[int], allow=lambda visit: visit.patient):
    patient: str = index("")
    doctor: str = index("")
    stage: Stage = index(Stage.HELD)
    insurer: str
    start: datetime
    deadline: int = 0
    price: int = 0
    covered: int = 0
    has_appealed: bool = False

    @command(creates=True, internal=True)
    def hold(self, patient: str, insurer: str, doctor: str, start: datetime) -> None:
        self.patient = patient
        self.insurer = insurer
        self.doctor = doctor
        self.start = start
        self.deadline = self.context.set_timer(Visit.lapse(), after=CONFIRM_WITHIN)

    @timer
    def lapse(self) -> None:
        self.close(Stage.CANCELLED)

    @command
    def confirm(self) -> None:
        self.expect(Stage.HELD)
        self.stage = Stage.CONFIRMED
        self.await_patient()

    @command
    def move(self, doctor: str, start: datetime) -> None:
        self.expect(Stage.CONFIRMED)
        require(Doctor.exists(doctor), "no such doctor")
        Doctor.at(doctor).take(start)
        former = Doctor.at(self.doctor)
        former.taken.remove(self.start)
        self.doctor = doctor
        self.start = start
        self.await_patient()

    @command
    def cancel(self) -> None:
        self.expect(Stage.HELD, Stage.CONFIRMED)
        self.close(Stage.CANCELLED)
        Doctor.at(self.doctor).free.append(self.start)

    @command(internal=True)
    def call_off(self) -> None:
        if self.stage is Stage.CONFIRMED:
            self.close(Stage.CANCELLED)

    @timer
    def miss(self) -> None:
        self.close(Stage.MISSED)
        self.price = NO_SHOW_CENTS
        Patient.at(self.patient).owed += NO_SHOW_CENTS

    @command(allow=staff)
    def check_in(self) -> None:
        self.expect(Stage.CONFIRMED)
        require(self.context.now >= self.start - ARRIVE_WITHIN, "it is too early")
        self.context.cancel_timer(self.deadline)
        self.stage = Stage.ARRIVED

    @command(allow=lambda visit: visit.doctor)
    def treat(self, quarters: int) -> None:
        self.expect(Stage.ARRIVED)
        require(1 <= quarters <= 4, "a visit takes up to an hour")
        self.close(Stage.TREATED)
        percent = Insurer.at(self.insurer).percent
        self.price = quarters * Doctor.at(self.doctor).fee
        self.covered = self.price * percent // 100
        Patient.at(self.patient).owed += self.price - self.covered

    @command(internal=True)
    def claim(self) -> None:
        if self.stage is Stage.TREATED:
            self.send_claim()

    @on_result
    def claim_answered(self, claim: Claim, result: bool | GaveUp) -> None:
        Insurer.at(self.insurer).claimed -= claim.cents
        if isinstance(result, GaveUp):
            self.stage = Stage.TREATED
        elif result:
            self.stage = Stage.SETTLED
            Clinic.at("main").cash += claim.cents
        elif self.has_appealed:
            self.charge_patient()
        else:
            self.stage = Stage.DENIED
            self.deadline = self.context.set_timer(Visit.charge_patient(), after=APPEAL_WITHIN)

    @command
    def appeal(self) -> None:
        self.expect(Stage.DENIED)
        self.context.cancel_timer(self.deadline)
        self.has_appealed = True
        self.send_claim()

    @timer
    def charge_patient(self) -> None:
        Patient.at(self.patient).owed += self.covered
        self.covered = 0
        self.stage = Stage.SETTLED

    def expect(self, *stages: Stage) -> None:
        require(self.stage in stages, f"the visit is {self.stage}")

    def await_patient(self) -> None:
        self.context.cancel_timer(self.deadline)
        self.deadline = self.context.set_timer(Visit.miss(), at=self.start + ARRIVE_WITHIN)

    def close(self, stage: Stage) -> None:
        self.stage = stage
        self.context.cancel_timer(self.deadline)
        Doctor.at(self.doctor).taken.remove(self.start)
        Patient.at(self.patient).open_visits -= 1

    def send_claim(self) -> None:
        self.stage = Stage.CLAIMED
        Insurer.at(self.insurer).claimed += self.covered
        self.context.start(Claim(self.key, self.covered))


@invariant
def cash_adds_up() -> bool:
    from_insurers = sum(visit.covered for visit in Visit.find(stage=Stage.SETTLED))
    from_patients = sum(patient.paid for patient in Patient.all())
    return sum(clinic.cash for clinic in Clinic.all()) == from_insurers + from_patients


app = App(actors=[Clinic, Insurer, Doctor, Patient, Visit])
