"""The kubelet's API: the HTTPS port 10250, at which Prometheus and metrics-server read a node's metrics.

The masters' `nodes/proxy` reaches the same pages through `relay.py`.
"""
