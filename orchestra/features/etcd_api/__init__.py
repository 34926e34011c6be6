"""Serves etcd's v3 API on the store, for etcd clients.

`master/tree/server.py` starts it with `--etcd-listen`. Each service is a thin adapter that converts etcd's
messages and errors. Requests are authorized by Kubernetes' RBAC instead of etcd's own users and roles, and
`rules.py` states which permission each request needs. See docs/reference/etcd.md.
"""
