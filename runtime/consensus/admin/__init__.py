"""What operators ask of consensus, and what it answers.

admin_requests.py  operators' requests: status, snapshot, leader, members
admin_replies.py   the replies to those requests
skips.py           leaves out commands that an operator has skipped
"""
