"""Scheduled backups, which the leading master takes, stores in a folder or in S3, and verifies.

Start with `scheduled`, which writes each backup file. `job` and `worker` then store it (`destinations`) and
test it (`trial_restore`) in a child process. `plan` decides when a backup is due and which ones expire.
"""
