"""Encryption at rest, for Secrets and the resources of `orchestra cluster encrypt`.

`encrypted_store.py` wraps the key-value store below the `ObjectStore`, and `encrypted_resources.py` computes
which store keys have encrypted values.
"""
