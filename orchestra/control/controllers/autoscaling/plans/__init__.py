"""The decisions of a HorizontalPodAutoscaler, as pure functions that follow Kubernetes' podautoscaler.

Start at `decision.py`.
"""
