"""Validation rules for API objects. The limits, field paths and error messages match Kubernetes'.

Each kind's strategy calls the rules that it needs. Start at `violations.py`, whose class `FieldErrors`
collects the errors. To validate a whole object, use `orchestra.objects.generic.validation`.
"""
