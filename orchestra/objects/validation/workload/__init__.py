"""Validates the workloads (Deployments, ReplicaSets, StatefulSets, Jobs) and the settings that scale them.

Those settings are HorizontalPodAutoscalers, and Orchestra's own annotations that scale a workload to zero
replicas while it has no traffic.
"""
