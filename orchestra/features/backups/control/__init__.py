"""Takes scheduled backups of the cluster's database, keeps them in a folder or in S3, and verifies them.

On the leader, `scheduled.py` writes the store to a scratch file, and a child process (`worker.py`) does the
rest. `ledger/` decides retention, retries and problems from the record of each source's backups, and
`reporting.py` serves them. With a password, the sources and the cluster's keys go to restic (`restic/`).
The settings are the leader's flags, or else those in the store (`enabling/`).
"""
