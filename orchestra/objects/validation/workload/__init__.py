"""Validates the workloads (Deployments, ReplicaSets, StatefulSets, Jobs) and the settings that scale them."""
