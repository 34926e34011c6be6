"""The decisions of the workload controllers: which pods and ReplicaSets to change, and the new status."""
