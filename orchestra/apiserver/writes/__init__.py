"""The steps of each write of a Kubernetes object, whether an API client or a controller requests it.

Start with `chain.py`, which runs the steps in order. `operations.py` has the steps that differ between a
create, an update and a delete. `commit.py` stores the result in one transaction, and `retrier.py` starts
again after a conflict.
"""
