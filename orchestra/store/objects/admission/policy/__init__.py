"""Enforces ValidatingAdmissionPolicies.

Start with `reviewer.py`, which the object store calls during the admission of each write. `bindings.py` finds
the policies and bindings that match a request, and `evaluation.py` evaluates them. That needs the CEL
interpreter, so it is imported only when a policy first matches.
"""
