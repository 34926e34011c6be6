"""Translates the Gateway API's objects into proxy configuration and into statuses, without I/O.

The result of translating one object is its plan. Start reading at `planner.py`. When an object changes, it
recomputes only the plans that depend on it.
"""
