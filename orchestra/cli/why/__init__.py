"""Formats the answers of `orchestra why`, which explains why a workload is down or a pod is not scheduled.

`printing.py` formats the answer about scheduling, and `hints.py` adds a short form of it to other commands.
`diagnosis.py` prints the control plane's explanation of a fault, which leads from an object to the cause: for
example from an Ingress to its Service, a pod and a container. `problems.py` collects such explanations for
`orchestra doctor`, the command that checks the health of a whole cluster.
"""
