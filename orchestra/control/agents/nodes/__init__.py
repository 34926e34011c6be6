"""Adds nodes to the cluster when their agents connect."""
