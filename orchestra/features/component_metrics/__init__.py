"""Serves the metrics of kube-scheduler, kube-controller-manager and etcd at their usual ports.

`master/tree/services.py` starts it once a Service asks for them. See docs/how-to/monitoring-charts.md.
"""
