"""Authentication, and the credentials that it checks.

`authenticator.py` finds the user behind a certificate or a token. `impersonation.py` finds the user that a
call impersonates. `local_callers.py` recognizes callers on the API server's own machine that need no
credentials: root, and the Unix user that the API server runs as. `sign_in.py` has the OpenID Connect
providers whose tokens are accepted.

Unlike Kubernetes, Orchestra keeps a record of each credential of a user or node in the cluster's key-value
store, so that the credential can be revoked. `credential_cache.py` caches these records. `credentials.py`
issues and revokes credentials, and `browser_sessions.py` does so for logins to Orchestra's web dashboard.
"""
