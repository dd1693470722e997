"""The requests that the machine answers itself, and their replies. All of them are replicated state.

system_requests.py   what workers, exporters and importers ask
effect_requests.py   counts and bulk changes of effects, and those that were given up
job_requests.py      what operators ask about jobs
web_requests.py      what web servers ask
access_requests.py   who has access now
operator_requests.py what `leftfold call` and `leftfold set` ask, and calls that name their caller
for_callers.h        the bytes of those calls, for C
"""
