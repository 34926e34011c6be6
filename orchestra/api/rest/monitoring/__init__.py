"""The REST endpoints that monitoring tools read.

`usage.py` serves the API metrics.k8s.io. Orchestra's nodes run no kubelet, so `kubelet.py` answers requests
to `nodes/NAME/proxy/...` as a kubelet would. `assembly.py` adds the routes of both to the API server.
"""
