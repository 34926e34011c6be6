"""Measures the resource usage of the node and its pods, for masters and for Prometheus.

`metering.py` is the entry point. It imports most other modules with the first request that needs them.
"""
