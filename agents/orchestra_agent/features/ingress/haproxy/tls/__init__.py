"""Plans what the ingress proxy does with a connection before any HTTP request: handshakes and passthrough.

Start reading at `connections.py`.
"""
