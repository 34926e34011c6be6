"""Serves etcd's v3 API on a master's built-in store, so that etcdctl and other etcd clients work unchanged.

A master serves it only with `--etcd-listen`; see `docs/etcd.md`. Start with `server.py`, which assembles the
services. Each service is a thin adapter that converts etcd's messages and errors, and the store does the
work. `rules.py` maps etcd's requests to Kubernetes' RBAC, which replaces etcd's own users and roles.
"""
