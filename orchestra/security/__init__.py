"""Authentication, authorization, and the cluster's keys and certificates.

`auth` has the authorization rules as pure functions. `pki` has the formats of keys, certificates and tokens.
`access` applies both to every call that a master serves; start reading there.

Keep this file free of imports, so that the agent can use `auth` and `pki` without loading `access`.
"""
