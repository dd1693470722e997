"""What leftfold tells an app's author without refusing anything. A notice is not replicated state.

app_warnings.py    issues a warning, with its code and the app's line
limit_warnings.py  the remedy for each limit, and the warning that half of one is used
"""
