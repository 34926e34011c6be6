"""Runs a whole cluster on this machine, with one process for each master and each node's agent.

`orchestra up` uses it, and so do the tests and the benchmarks. Start at `cluster.py`, which starts and
restarts the processes. `running.py` has the main steps of `up`. Once the cluster runs, `up` mostly waits for
a process to exit or for Ctrl-C, and `hibernation.py` explains how it frees its memory during that time.
"""
