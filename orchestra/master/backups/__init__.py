"""Takes scheduled backups of the cluster's store, keeps them in a folder or in S3, and verifies them.

This runs on the leading master, the control plane server that runs the controllers. Start with `scheduled`,
which writes each backup file. In a child process, `job` and `worker` then store the file (`destinations`) and
restore it as a test (`trial_restore`). `plan` decides when a backup is due and which ones expire.
"""
