"""Runs a whole cluster on this machine, with a process for each master and agent. Start at `cluster.py`."""
