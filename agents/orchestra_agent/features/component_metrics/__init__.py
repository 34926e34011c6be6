"""Serves the metrics of kube-proxy and CoreDNS, whose work the agent does, at their usual ports.

`orchestra/objects/components.py` explains how a monitoring stack asks for them.
See docs/how-to/monitoring-charts.md.
"""
