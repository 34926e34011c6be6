"""The Store contract, which is etcd's (bytes and revisions), and its implementations.

`contract` defines the protocol that everything above uses. `local` implements it on a member's state machine,
with `watch_hub` and `lessor`; `memory` does so without a log, for tests; `etcd` does so on an etcd cluster.
Nothing here knows what the bytes mean.
"""
