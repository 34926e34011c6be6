"""Access control of a master: authentication, authorization, keys and credentials.

Start with `filters/guard.py`, which authenticates, throttles, authorizes and audits every call to a master.
"""
