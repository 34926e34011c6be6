"""The controller of HorizontalPodAutoscalers.

`reconciler.py` gathers an autoscaler's pods and metrics, from which the pure functions in `plans/` compute
the number of replicas. `targets.py` reads and writes the `scale` subresource of workloads. `adapters.py`
polls the servers of custom and external metrics, such as prometheus-adapter.
"""
