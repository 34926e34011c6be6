"""Reads and writes custom objects in any of their API versions. Start with `objects.py`.

An ObjectStore imports this package when it first handles a custom object.
"""
