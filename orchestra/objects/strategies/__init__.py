"""The behavior that is specific to each kind: defaults, validation, table columns, `describe` and field docs.

Start with `strategy.py`, which defines the base class `Strategy` and documents its hooks. Each other module
is named after a kind, and has an instance `STRATEGY`. `strategy_of(kind)` imports the module when it is first
needed.
"""
