"""Managed fields and server-side apply: which field manager (client) owns which fields of an object.

This is our counterpart of Kubernetes' field manager and its library structured-merge-diff. It does no I/O.
Start with `recording`, which is the entry point for the store's write path.

- `field_sets` has set operations on field paths (FieldsV1).
- `layouts` describes how a kind's JSON divides into fields, and `values` compares and merges JSON by it.
- `entries` has each manager's set of fields, and `packing` the compact form in which the store keeps them.
- `updates` and `applies` compute the ownership after a write, which `scopes` describes.
- `scales`, `last_applied` and `hidden_annotations` handle special cases.
"""
