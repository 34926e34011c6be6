"""The doors of a master: `grpc` serves Orchestra's own API, `rest` Kubernetes', and `etcd` etcd's.

Each door is a thin adapter. It converts requests and errors, and leaves the work to the wings below.
"""
