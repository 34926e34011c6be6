"""Managed fields and server-side apply: which client owns which field of an object.

`sets` has the sets of fields, `layouts` says how a kind's values fall into fields, and `values` compares and
merges values by a layout. `entries` and `packing` hold each manager's set. `updates` and `applies` decide who
owns what after a write, within its `scopes.Scope`.
"""
