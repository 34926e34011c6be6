"""The controller of HorizontalPodAutoscalers. `loader` imports the rest with the cluster's first autoscaler.

`reconciler` gathers the inputs and `plans` decides. `targets` reads and writes scales, and `adapters` polls
custom and external metrics.
"""
