"""Serves the metrics of kube-scheduler, kube-controller-manager and etcd at their usual ports.

`objects/components.py` explains how a monitoring stack asks for them. `loader.py` waits for that, and then
loads `ports.py` and the controller that lists the masters and the nodes as endpoints.
"""
