"""Keeps the data of volumes, and the cluster's keys, in restic repositories next to the scheduled backups.

Each PersistentVolumeClaim has a repository of its own, and so have the keys. All open with the one password
of --backup-password-file. restic runs on the volume's node, which can reach only that volume's repository,
and only through the leading master. The backup's file names the restic snapshot of each volume.
"""
