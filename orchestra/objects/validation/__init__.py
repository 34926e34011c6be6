"""Validation rules for API objects. The limits, field paths and error messages match Kubernetes'.

Each kind has a strategy (as in Kubernetes, the code that prepares and validates its objects for a write),
which calls the rules that it needs. Start at `violations.py`: its class `FieldErrors` collects the errors
that the rules find. `pod/` has the rules of pods, and `workload/` those of the kinds that own pods, such as
Jobs. To validate a whole object, use `orchestra.objects.generic.validation`.
"""
