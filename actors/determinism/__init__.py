"""What a handler may call, so that it gives the same result on every replica and in every replay.

advice.py          the sources of nondeterminism, and what to use in place of each
handler_code.py    checks a handler's bytecode when its class is defined
handler_calls.py   checks the calls that a handler makes while it runs; with handler_calls.c
logged_sources.py  answers calls of the clock and of randomness from the log; with logged_sources.c
logged_zones.py    gives every `ZoneInfo` the log's rules; with logged_zones.c
numpy_random.py    reports draws from NumPy's global generator to handler_calls.py
stack_frames.py    tells whether a frame runs the app's code, a library's or an import
caching.py         recognizes the functions that fill a cache, which handler_calls.py leaves alone
breakpoints.py     what `breakpoint()` does in a handler
address_hashes.py  finds results that depend on a set whose order differs in each process
stack_allowance.py how many calls a handler may nest; with stack_allowance.c
secure_random.py   random numbers that clients cannot predict
random_bits.c      draws those numbers
portable_math.py   `**` and `math` with the same results on every machine
nearest_float.c    its fast path: a proof that the C library has given that result
portable_sum.c     `sum` with the results of a chosen Python
python_versions.py which Python's results an entry gets
local_sets.c       `pop` and serials, for codec/local_sets.py and codec/member_order.py
sorted_sets.c      sets in sorted order, for codec/set_order.py
"""
