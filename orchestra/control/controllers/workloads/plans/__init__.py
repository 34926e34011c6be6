"""The decisions of the workload controllers: which pods and ReplicaSets to change, and the new status.

All functions here are pure: they use no store and no clock. `deployments`, `replica_sets`, `stateful_sets`
and `daemon_sets` each have the `plan` function for one kind, which the controller in the parent package
calls.
"""
