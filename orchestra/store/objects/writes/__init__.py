"""The steps that every write takes, whether it comes from an API or from a controller.

`chain.py` runs them in order, and again after a conflict. `operations.py` has the steps that differ between a
create, an update and a delete. `commit.py` stores the result in one transaction.
"""
