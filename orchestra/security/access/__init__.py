"""Access control of a master: authentication, authorization, keys and credentials.

Start with `filters/guard.py`, which authenticates, throttles, authorizes and audits every call to a master.
The modules are layered: each may import those that are listed below it, but none that is listed above it.

    admission/                   admission plugins that depend on the caller, such as NodeRestriction
    backup_keys.py               saves and restores the keys that decrypt the Secrets in a cluster backup
    filters/                     the checks of each call, flow control and the audit log
    authn/                       authentication, and the stored credentials
    oidc/                        OpenID Connect: the tokens of identity providers, and signing in with them
    authz/, encryption/          authorization by roles; encryption of Secrets in the store
    keyring/                     the cluster's certificate authorities and secret keys
    calls.py                     how an API declares the permissions it requires, and identifies its caller
"""
