"""Runs the probes and lifecycle hooks of containers.

`probes.py` schedules the probes, and `handlers.py` runs a single probe or hook. The pod's state machine
(`pod_model/lifecycle`) counts the results and applies the thresholds.
"""
