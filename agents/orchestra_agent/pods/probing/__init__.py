"""Runs the probes and lifecycle hooks of containers.

The pod's state machine counts the results and applies the thresholds.
"""
