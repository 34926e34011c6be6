"""What the API does with an object of any kind: it defaults, validates, stores, deletes and explains it.

These modules ask the kind's strategy for what is special about the kind. They stand above the strategies,
and the helpers that the strategies share stand below.
"""
