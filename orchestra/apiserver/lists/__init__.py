"""Implements the API's `list` verb. Start with `lister.py`."""
