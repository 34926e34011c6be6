"""ValidatingAdmissionPolicies.

`reviewer.py` is their step of a write, and `bindings.py` finds the policies and bindings that match a
request. `evaluation.py` evaluates them. It needs CEL, so it loads when a policy first matches.
"""
