"""Lists and restores the cluster's own backups, for `orchestra backup list` and `backup restore`.

On the leader, `runner.py` gives each request to a child process (`worker.py`). There `catalog.py` finds the
cluster's series in the destination, and `selection.py` what a name means, by the pure `names.py`.
`restores.py` then uses the package `restoring`, and `paths.py` finds single files.
"""
