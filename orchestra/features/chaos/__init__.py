"""Injects faults into a running cluster, and measures what they do to its applications.

It hooks into `master/services.py`, the table of commands, and `cli/daemons/master.py`, which lets a master be
a target. `orchestra.testing` uses it too. See docs/how-to/chaos.md.
"""
