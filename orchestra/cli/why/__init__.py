"""Formats the answers of `orchestra why`, which explains why a workload is down or a pod is not scheduled.

`printing.py` formats the answer about scheduling, and `hints.py` adds a short form of it to other commands.
`diagnosis.py` prints the chain of causes that the control plane reports, and `problems.py` collects such
chains for `orchestra doctor`, the command that checks the health of a whole cluster.
"""
