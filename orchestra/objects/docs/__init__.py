"""The field documentation that `orchestra explain` and the OpenAPI documents show.

Each kind has a module in `orchestra.objects.strategies` with its defaults, validation and field texts. This
package has the texts that several kinds share, and those that are too long for such a module. Start with
`orchestra/objects/generic/docs.py`, which looks a text up.
"""
