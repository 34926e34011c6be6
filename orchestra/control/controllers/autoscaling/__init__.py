"""The controller of HorizontalPodAutoscalers. `starting` loads the rest with the cluster's first autoscaler.

`plans/autoscaling` decides. `targets` reads and writes scales, `selections` finds the pods, and `adapters`
asks for custom and external metrics.
"""
