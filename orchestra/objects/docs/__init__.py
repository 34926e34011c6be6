"""The field documentation that `orchestra explain` and the OpenAPI documents show.

This package has the texts that several kinds share, and those that are too long for a kind's own module in
`orchestra.objects.strategies`. Start with `orchestra/objects/generic/docs.py`, which looks a text up.
"""
