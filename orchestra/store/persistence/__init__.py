"""The write-ahead log and the snapshots in a data directory.

It handles files, checksums, syncing and recovery after a crash; the content of records is bytes to it. All
access to the disk goes through the Disk protocol, so that simulations can inject faults.

Apart from that, `workplace` is the cache of commands that build images and bundles.
"""
