"""Measures the resource usage of the node and its pods, for the control plane and for Prometheus.

`metering.py` is the entry point, and answers the control plane's requests for measurements. It imports most
other modules of this package only when a request first needs them.
"""
