"""Enforces mutating and validating admission policies. Start with `reviewer.py`.

`evaluation.py` and `mutation.py` load the CEL interpreter, so each is imported when a policy first matches.
"""
