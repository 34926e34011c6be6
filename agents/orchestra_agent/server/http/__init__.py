"""The kubelet's API: the HTTPS port 10250, at which Prometheus and metrics-server read a node's metrics.

`listener.py` holds the listening socket. `server.py`
speaks TLS and HTTP, `access.py` checks the caller, and `pages.py` renders the response. The masters'
`nodes/proxy` reaches the same pages through `relay.py`.
"""
