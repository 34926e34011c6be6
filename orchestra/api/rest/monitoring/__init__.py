"""The REST endpoints that monitoring tools read: the API metrics.k8s.io, and `nodes/NAME/proxy/...`."""
