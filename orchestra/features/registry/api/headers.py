"""The HTTP headers that the built-in image registry adds to the OCI distribution protocol.

The server (`routes.py`) does not import them from the client (`peers.py`), which needs 3 MB of libraries.
"""

from typing import Final

# The response header with a master's name. Two addresses may lead to one master, which must not be counted as
# having two copies of a piece.
MASTER_NAME_HEADER: Final = "Orchestra-Master"
