"""Who may do what. Every request is judged here, so start with gate.py.

gate.py           does a request's waiting, and then judges it
gate_requests.py  what a protocol gives the gate, and what it gets back
client.py         a page, a stream or an HTTP request that has logged in
logins.py         checks who is calling, and until when
login_memory.py   remembers verified logins for a stated time
principal.py      who a connection or a request acts for
policy.py         what a principal may call and receive under one build
own_list.py       its rules for a web server whose App lists other messages
quotas.py         what each caller has used
actor_quota.py    charges callers for new actors
user_reserve.py   keeps a part of each shared limit from guests
guest_window.py   bounds guests' commands that are under way
origins.py        which web pages may connect
refusal_log.py    prints refused logins and origins, at a limited rate
"""
