"""The rules of validation that several kinds share. Each kind's strategy calls those that it needs.

To validate a whole object, use `orchestra.objects.generic.validation`.
"""
