"""Lists of objects.

`lister.py` reads pages of one revision, and `continue_tokens.py` encodes where the next page begins.
`filters.py` applies label and field selectors, for watches too. `node_index.py` finds the pods of one node.
"""
