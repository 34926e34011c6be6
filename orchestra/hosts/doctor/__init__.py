"""Finds what keeps a machine from being a master or a node."""
