"""Runs a whole cluster on this machine, with one process for each master and each node's agent.

`orchestra up` uses it, and so do the tests and the benchmarks. Start at `cluster.py`, which starts and
restarts the processes. `running.py` has the main steps of `up`, and `hibernation.py` explains how `up` frees
its memory while it only waits.
"""
