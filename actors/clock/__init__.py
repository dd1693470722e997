"""Log time in the types that applications use. Nothing here reads a clock.

instants.py    nanoseconds to and from `datetime` and `timedelta`
schedules.py   recurring timers
"""
