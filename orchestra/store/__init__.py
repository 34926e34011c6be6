"""The cluster's data, from the log on disk to typed objects.

    informer, events     caches of objects, and the recording of Events
    objects/             Kubernetes' API semantics as transactions on a Store
    replication/         a member of the Raft group, which is a Store
    kv/                  the Store contract over bytes and revisions, on a member, in memory or on etcd
    persistence/         the write-ahead log and the snapshot files
    raft/, mvcc/         consensus and the key-value state machine, both without I/O

Rules that need no store are in orchestra.objects. Agents use `persistence`, so this file imports nothing.
"""
