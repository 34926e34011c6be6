"""Encryption at rest, for Secrets and for the resources that are added with `orchestra cluster encrypt`."""
