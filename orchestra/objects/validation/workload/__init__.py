"""Validates the workloads (Deployments, ReplicaSets, StatefulSets, Jobs) and the settings that scale them.

Those settings are HorizontalPodAutoscalers, and the annotations that let an idle workload scale to zero.
"""
