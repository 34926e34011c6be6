"""Runs restic (https://restic.net), the program that stores the data of volumes in scheduled backups.

restic never gets the address or the credentials of the backups' destination. Instead it talks its REST
protocol to a short-lived server on loopback, which hands each request to a Python function. On a node, that
function forwards the request to the leading master, which decides what the node may read and write
(`orchestra.features.backups.control.restic.gateway`).
"""

from typing import Final

# The limit for one file of a repository, which is held in memory. restic's files have 4 to 12 MiB. Only the
# listing of a directory with a million entries would be much larger.
FILE_BYTES_MAX: Final = 128 << 20
# Enough for all ordinary files.
PACK_BYTES_MAX: Final = 16 << 20
