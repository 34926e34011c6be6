"""Serves etcd's v3 API on the store, for etcd clients.

A master serves it only with `--etcd-listen`; see `docs/reference/etcd.md`. Each service is a thin adapter
that converts etcd's messages and errors. Requests are authorized by Kubernetes' RBAC instead of etcd's own
users and roles, and `rules.py` states which RBAC permission each request needs.
"""
