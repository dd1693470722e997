"""Carries a refusal or a warning to an app's author. Neither is replicated state.

refusals.py        reports all that is wrong with the classes at once
app_warnings.py    issues a warning, with its code and the app's line
limit_warnings.py  the remedy for each limit, and the warning that half of one is used
"""
