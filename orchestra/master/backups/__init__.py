"""Takes scheduled backups of the cluster's database, keeps them in a folder or in S3, and verifies them.

This runs on the one master (control plane server) that is the elected leader. Start with `scheduled.py`,
which writes each backup to a temporary file. A child process (`worker.py`, started by `job.py`) then copies
the file to the folder or to S3 (`destinations.py`) and restores it as a test (`trial_restore.py`). `plan.py`
decides when a backup is due and which ones expire. With a password, that process also keeps the
volumes and the cluster's keys in restic repositories (`restic/`).
"""
