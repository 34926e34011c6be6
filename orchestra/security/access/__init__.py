"""A master's access control: authentication, authorization, and the keys and credentials that they use.

All ports of a master pass their calls through one `Gate`, which authenticates, limits, authorizes and audits
them. Start with `filters/guard.py`. This package knows no gRPC service and no Raft: each server declares the
permissions that its requests need. In this list, a module imports only those in the lines below it:

    admission/, backup_keys.py   admission plugins that check the caller; the file with a backup's keys
    filters/                     the Gate, flow control and the audit log
    authn/                       authentication, and the stored credentials
    authz/, encryption/          authorization by roles; encryption of Secrets in the store
    keyring/                     the cluster's certificate authorities and secret keys
    calls.py                     how a server declares those permissions, and how a handler gets its caller
"""
