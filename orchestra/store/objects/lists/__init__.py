"""Implements the API's `list` verb, which reads the objects of one kind from the store.

Start with `lister.py`, which reads a list page by page, all at the same resourceVersion. `continue_tokens.py`
encodes where the next page begins. `filters.py` applies label and field selectors, also for watches.
`node_index.py` finds one node's pods.
"""
