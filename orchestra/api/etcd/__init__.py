"""Serves etcd's v3 API on Orchestra's own store, so that etcdctl and other etcd clients work unchanged.

A master (a control-plane server) serves it only with `--etcd-listen`; see `docs/etcd.md`. Start with
`server.py`, which assembles etcd's gRPC services. Each service is a thin adapter that converts etcd's
messages and errors, and the key-value store does the work. `rules.py` maps etcd's requests to Kubernetes'
RBAC, which replaces etcd's own users and roles.
"""
