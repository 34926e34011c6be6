"""Enforces ValidatingAdmissionPolicies. Start with `reviewer.py`.

`evaluation.py` loads the CEL interpreter, so its import is delayed until a policy first matches.
"""
