"""Encryption at rest, for Secrets and for the resources that are added with `orchestra cluster encrypt`.

API objects are kept in an etcd-like key-value store. `encrypted_store.py` wraps that store and encrypts
values. `encrypted_resources.py` decides which resources are encrypted.
"""
