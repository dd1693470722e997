"""What travels between clients and the web server. No I/O.

http_messages.py     HTTP's requests, responses and problems
browser_protocol.py  what a page and the web server send each other on a WebSocket
outcomes.py          the outcome under which the metrics count an answer
"""
