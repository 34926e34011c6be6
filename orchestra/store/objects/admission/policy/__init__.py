"""Enforces ValidatingAdmissionPolicies.

Start with `reviewer.py`, which the object store calls during the admission of each write. `bindings.py` finds
the policies and bindings that match a request, and `evaluation.py` evaluates them. `evaluation.py` loads the
CEL interpreter, so its import is delayed until a policy first matches.
"""
