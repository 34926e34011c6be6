"""`Store`, the etcd-like key-value interface on which Kubernetes objects are stored, and its implementations.

    contract               the `Store` protocol, which all higher layers use; start here
    local                  a Store on a master's own replica, kept in sync by Raft
    watch_hub, lessor      the watches of a Store, and the expiry of its etcd-style leases (TTLs of keys)
    etcd/                  a Store on an external etcd cluster
    etcd_access            the TLS and login settings for that etcd cluster
    election               the interface for electing the master that runs the controllers

Keys and values are plain bytes here.
"""
