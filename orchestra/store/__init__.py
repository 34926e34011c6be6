"""The cluster's data, from the Raft log on disk up to typed Kubernetes objects.

From the top layer to the bottom:

    informer/, events    watch-driven caches of objects, and the recorder of Kubernetes Events
    objects/             Kubernetes' API semantics, as transactions on a `Store`
    replication/         a `Store` that Raft replicates among the masters
    kv/                  `Store`, an etcd-like key-value interface, and its implementations
    persistence/         the write-ahead log and the snapshot files
    raft/, mvcc/         consensus and the multi-version key-value state machine, both without I/O

Defaults, validation and other rules that need no store are in `orchestra.objects`. This file imports nothing,
because agents import `persistence` and must not load the other packages.
"""
