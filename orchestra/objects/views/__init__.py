"""The forms of stored kinds that have a message of their own, with their conversions.

Each module has a `VIEW`, and a row in `orchestra.objects.kinds.resources`. It loads when it is first needed.
"""
