"""The REST endpoints that monitoring tools read.

`usage.py` serves the API metrics.k8s.io, and `kubelet.py` emulates a kubelet's endpoints below
`nodes/NAME/proxy`. `assembly.py` adds the routes of both to the API server.
"""
