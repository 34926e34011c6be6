"""Views: further API versions of a stored kind, each with its own protobuf message and conversions.

Each module defines a `VIEW`, and is listed in `VIEWS` in `orchestra.objects.kinds.resources`, which imports
it when it is first needed.
"""
