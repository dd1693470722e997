"""A worker's function in a module of its own, for store.py."""

from store import Charge, Charged, Declined

from leftfold import runs


@runs(Charge)
async def charge(effect: Charge, key: str) -> Charged | Declined:
    # Call your bank here, with `key` as its idempotency key.
    return Charged(receipt=key) if effect.cents <= 50_000 else Declined("over the limit")
