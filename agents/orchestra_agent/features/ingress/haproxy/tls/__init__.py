"""Plans the ingress proxy's TLS handshakes and passthrough. Start at `connections.py`."""
