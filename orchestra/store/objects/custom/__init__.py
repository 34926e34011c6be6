"""Reads and writes custom objects (instances of CustomResourceDefinitions) in any of their API versions.

An ObjectStore (the layer that gets, lists and writes API objects in the key-value store) imports this package
when it first handles a custom object. Start with `objects.py`, which creates and connects the reader
(`reading.py`), the writer (`writing.py`, `operations.py`) and the converter between versions
(`conversion.py`).
"""
