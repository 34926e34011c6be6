"""Keeps what the ingress proxy's requests tell about each route on this node: counters and recent log lines.

Start reading at `monitor.py`. Everything is kept in memory, and is lost when the agent restarts.
"""
