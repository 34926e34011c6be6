"""Lists of objects.

Start with `lister.py`, which reads pages at one revision. `continue_tokens.py` encodes where the next page
begins. `filters.py` applies label and field selectors, also for watches. `node_index.py` finds one node's
pods.
"""
