"""Partitions, delay and packet loss for chaos tests. `rules.py` explains how they work."""
