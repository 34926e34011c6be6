"""Restores namespaces, volumes and folders from a backup into a running cluster, through its API.

`files.py` opens a backup, and `sources.py` finds data in it. `namespaces.py` and `volumes.py` are the two
kinds of restore. They use `objects.py`, `claims.py` and `folders.py`, and `workloads.py` moves the workloads
of lost nodes. `request.py` has what the user has asked for.
"""
