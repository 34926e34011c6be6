"""Runs a whole cluster on this machine, with one process for each master and each agent.

Start at `cluster.py`, which starts and restarts the processes. `running.py` has the main steps of `up`.
"""
