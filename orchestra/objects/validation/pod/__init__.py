"""Validates pods and pod templates. Start at `spec.py`."""
