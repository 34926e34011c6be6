"""The field documentation that `orchestra explain` and the OpenAPI documents show.

Each kind has a module in `orchestra.objects.strategies` with its defaults, its validation and the
descriptions of its fields. This package has the descriptions that several kinds share, and those that are too
long for such a module. Start with `orchestra/objects/generic/docs.py`, which looks up a field's description.
"""
