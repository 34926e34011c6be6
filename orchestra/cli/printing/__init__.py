"""Prints objects as tables, `describe` output, YAML, JSON, names, jsonpath and custom columns.

The formatting depends only on the objects and the current time, and makes no requests. Start reading at
`output.py` for the formats of -o, and at `tables.py` for the default output of `get`.
"""
