"""What a handler's result and its errors become on their way to a client.

reply_filter.py  removes the fields that the type of a reply does not declare
cut_replies.py   refuses the replies and the events that would then mislead
rejections.py    carries a subclass of `Rejected` with its fields
"""
