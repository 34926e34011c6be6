"""Helpers for the keys of one container: what the nodes can apply, and its secrets and configs."""
