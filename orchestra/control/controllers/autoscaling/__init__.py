"""The controller of HorizontalPodAutoscalers.

`loader` imports the other modules only when the cluster gets its first autoscaler. `reconciler` gathers the
inputs, and the pure functions in `plans` decide. `targets` reads and writes the `scale` subresource of
workloads, and `adapters` polls custom and external metrics.
"""
