"""Authentication, and the credentials that it checks.

`authenticator.py` finds the user behind a certificate or a token. `local_callers.py` recognizes root and the
server's own Unix user, who need no credentials on the server's machine. `impersonation.py` finds the user
that a call impersonates.

`credential_cache.py` caches the stored credentials. `credentials.py` issues and revokes them, and
`browser_sessions.py` does so for logins to Orchestra's web dashboard.
"""
