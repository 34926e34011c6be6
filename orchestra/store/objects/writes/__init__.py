"""The steps that every write goes through, whether it comes from an API or from a controller.

Start with `chain.py`, which runs the steps in order and retries after a conflict. `operations.py` has the
steps that differ between a create, an update and a delete. `commit.py` stores the result in one transaction.
"""
