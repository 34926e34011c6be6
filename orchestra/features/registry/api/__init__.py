"""The OCI image registry that is built into the masters.

It is served on their API port below /v2. This package uses "piece" as the common word for blobs and
manifests. A piece's content is a file on each master's disk (`disk.py`, `pieces.py`), and its metadata is a
record in the cluster's replicated key-value store (`records.py`).

Start with `service.py`. `routes.py`, `server.py`, `bodies.py` and `peers.py` are imported on first use, so
that a master starts without importing aiohttp.
"""
