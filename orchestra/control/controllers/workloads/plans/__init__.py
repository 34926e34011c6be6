"""The decisions of the workload controllers: which pods and ReplicaSets to change, and the status. Pure.

`deployments`, `replica_sets`, `stateful_sets` and `daemon_sets` each have the `plan` function for one kind.
"""
