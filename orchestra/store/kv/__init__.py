"""`Store`, the etcd-like key-value interface on which Kubernetes objects are stored, and its implementations.

    contract               the `Store` protocol, which all higher layers use; start here
    local                  a Store on this master's own copy of the data, which Raft replicates
    watch_hub, lessor      the watches of a Store, and the expiry of its leases
    memory                 a Store without Raft or disk, for tests
    etcd/, etcd_access     a Store on an external etcd cluster
    election               the protocol for electing the master that runs the controllers

Keys and values are plain bytes here.
"""
