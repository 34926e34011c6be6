"""etcd's v3 API on a member's store, so that etcdctl and other etcd clients work unchanged.

Each service is a thin adapter: it converts etcd's messages and errors, and the store does the work.
"""
