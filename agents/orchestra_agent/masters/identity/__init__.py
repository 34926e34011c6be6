"""The node's TLS key and client certificate.

The node agent (Orchestra's kubelet) authenticates with them to the masters, the control plane servers.
Start reading at `node_identity.py`, which joins the cluster, renews the certificate and opens connections.
Joining runs in a subprocess (`join.py`, `join_request.py`). `files.py` stores the key and certificates.
"""
