"""Authentication, and the credentials that it checks.

`authenticator.py` finds the user behind a certificate, a token or a local connection (`local_callers.py`),
and `impersonation.py` the user that a call impersonates. `credential_cache.py` caches the stored
credentials. `credentials.py` and `browser_sessions.py` issue and revoke them.
"""
