"""`Store`, the etcd-like key-value interface on which Kubernetes objects are stored, and its implementations.

Start at `contract.py`. Keys and values are plain bytes here.
"""
