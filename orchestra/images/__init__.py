"""Reads, transfers and stores container images.

Nodes need only `oci` and `distribution`. This file imports nothing, so that they do not load the rest.
"""
