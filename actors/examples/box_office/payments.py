"""The worker's side of the ticket sale. It moves no money: give `leftfold work` a module that calls
your own provider instead."""

from leftfold import runs

from . import Charge


@runs(Charge)
def charge_card(charge: Charge, key: str) -> bool:
    """This may run twice for one order, so a real one sends `key` as the idempotency key. It raises
    if the provider does not answer, and is then retried."""
    is_accepted = charge.card != "declined"
    print(f"{key}: {charge.cents} cents {'charged' if is_accepted else 'declined'}", flush=True)
    return is_accepted
