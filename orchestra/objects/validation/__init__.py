"""Validation rules for API objects, ported from Kubernetes. Each kind's strategy calls those that it needs.

Start at `violations.py`, whose collector every rule takes. `pod/` and `workload/` have the rules of pods and
of their owners. To validate a whole object, use `orchestra.objects.generic.validation`.
"""
