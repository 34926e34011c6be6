"""Helpers for the keys of one container: what the nodes can apply, and the owners of its secrets."""
