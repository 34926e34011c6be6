"""Access control of a master: who a caller is, what it may do, and the keys and credentials behind that.

Every port passes its calls through the one Gate. This package knows no gRPC service and no Raft: each server
declares the rights that its requests need. Each row imports only the rows below it:

    admission/, backup_keys.py   admission plugins that check the caller; the key file of a backup
    filters/                     the Gate, flow control and the audit log
    authn/                       authentication, and the stored credentials
    authz/, encryption/          authorization by roles; encryption of Secrets in the store
    keyring/                     the cluster's authorities and keys
    calls.py                     what servers and handlers see: rules, and `CALLER`
"""
