"""Containers that are stopped, paused and started again within their pod, as under Docker."""
