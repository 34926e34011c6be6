"""Backs up the cluster's store, images and volumes to a folder or to S3, and restores them.

`setup.py` connects it to a master, in `master/run.py`. It also hooks into the tables of services, routes and
commands, the master's flags and `cli/table_fleet.py`. See docs/how-to/backups.md.
"""
