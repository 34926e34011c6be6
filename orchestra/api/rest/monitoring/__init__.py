"""The REST endpoints that monitoring tools read.

`usage.py` serves the API metrics.k8s.io. `kubelet.py` answers requests to `nodes/NAME/proxy/...` as a kubelet
would, since Orchestra's nodes run none. `assembly.py` adds the routes of both to the API server.
"""
