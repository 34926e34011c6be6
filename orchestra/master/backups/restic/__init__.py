"""Keeps the data of volumes, and the cluster's keys, in restic repositories next to the scheduled backups.

Each PersistentVolumeClaim has a repository of its own, and so have the keys. All open with the one password
of --backup-password-file. restic runs on the volume's node, which can reach only that volume's repository,
and only through the leading master. The backup's file names the restic snapshot of each volume.

- `layout.py`: where the repositories are, and how a backup's file refers to them.
- `gateway.py`: serves one repository's files to restic, within the rights of the machine that runs it.
- `repository.py`: runs restic on a repository, on this machine or on a node.
- `saving.py`: the steps of a scheduled backup. `orchestra.cli.verbs.restored_claims` restores.
"""
