"""The APIs that a master serves.

`grpc` is Orchestra's own API, and `rest` is Kubernetes' REST API. Each is a thin adapter: it converts
requests and errors, and leaves the work to `requests`, `orchestra.apiserver` and `orchestra.security`.
"""
