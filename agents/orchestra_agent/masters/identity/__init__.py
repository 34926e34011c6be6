"""The node's TLS key and client certificate. Start reading at `node_identity.py`."""
