"""The node's TLS key and client certificate, with which its agent authenticates to the masters.

Start reading at `node_identity.py`, which joins the cluster, renews the certificate and opens connections.
Joining runs in a subprocess (`join.py`, `join_request.py`). `files.py` stores the results on disk.
"""
