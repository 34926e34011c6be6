"""Runs a whole cluster on this machine, with one process for each control plane server and each node agent.

The command `orchestra up` uses it, and so do the tests and the benchmarks. Start at `cluster.py`, which
starts and restarts the processes. `running.py` has the main steps of `up`.
"""
