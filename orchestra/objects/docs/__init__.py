"""The field documentation that `orchestra explain` and the OpenAPI documents show.

A kind's strategy describes its fields. This package has the descriptions that several kinds share, and those
that are too long for a strategy's module. The tables are keyed by the name of a protobuf message, and then by
a field name. The field name "" describes the message itself.
"""
