"""The APIs that a master serves.

`grpc` is Orchestra's own API, `rest` is Kubernetes' REST API, and `etcd` is etcd's v3 API. Each is a thin
adapter: it converts requests and errors, and leaves the work to lower packages such as `orchestra.store` and
`orchestra.security`. The subpackage `requests` has the request handling that the APIs share.
"""
