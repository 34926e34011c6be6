"""The behavior that is specific to each kind of API object.

That is its defaults, validation, table columns, field documentation and the output of `orchestra describe`.

Start with `strategy.py`, which defines the base class `Strategy` and documents the methods to override. Each
other module is named after a kind, and has an instance `STRATEGY`. `strategy_of(kind)` in `strategy.py`
imports the module when it is first needed.
"""
