"""Lists and restores the cluster's own backups, for `orchestra backup list` and `backup restore`.

Start at `runner.py`, which on the leader gives each request to a child process (`worker.py`).
"""
