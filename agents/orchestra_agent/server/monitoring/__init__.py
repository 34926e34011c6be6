"""Measures the resource usage of the node and its pods, for the masters and for Prometheus.

`metering.py` is the entry point. It imports most other modules only when a request first needs them.
"""
