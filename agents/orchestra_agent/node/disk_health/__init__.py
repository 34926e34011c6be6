"""Finds out whether the node's disks work, without writing to them: the Node condition DiskFailure."""
