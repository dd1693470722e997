"""What the web server and the FIX acceptor share.

certificate.py   a server's certificate, which is reloaded after a renewal
token_bucket.py  limits a rate; a replica's reports use it too
reports.py       how often a server tells the cluster who is connected
"""
