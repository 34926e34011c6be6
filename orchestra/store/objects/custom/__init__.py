"""Reads and writes of custom objects (instances of CustomResourceDefinitions), which have several versions.

An ObjectStore imports this package when it first handles a custom object. Start with `objects.py`, which
assembles the reader (`reading.py`), the writer (`writing.py`, `operations.py`) and the converter
(`conversion.py`).
"""
