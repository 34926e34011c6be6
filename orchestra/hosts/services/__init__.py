"""Keeps masters and agents running on a machine."""
