"""Validates pods and pod templates.

Start at `spec.py`, which calls the modules for the parts of a spec. `updates.py`, `resize.py`, `status.py`
and `ephemeral_containers.py` check changes of an existing pod, and `warnings.py` finds likely mistakes in a
valid spec.
"""
