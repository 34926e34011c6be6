"""Encryption at rest, for Secrets and for the resources that are added with `orchestra cluster encrypt`.

`encrypted_store.py` wraps the etcd-like key-value store in which API objects are kept, and
`encrypted_resources.py` computes which of its keys have encrypted values.
"""
