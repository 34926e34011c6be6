"""Authentication, authorization, and the cluster's keys and certificates.

`auth` has the authorization rules as pure functions. `pki` has the formats of keys, certificates and tokens.
`access` applies both to every call that a master serves; start reading there. Agents use `auth` and `pki`
but not `access`, so this file imports nothing.
"""
