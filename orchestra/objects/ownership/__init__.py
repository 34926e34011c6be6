"""Managed fields and server-side apply: which field manager (client) owns which fields of an object.

This is our counterpart of Kubernetes' field manager and its library structured-merge-diff. It does no I/O.
Start with `recording`, which is the entry point for the store's write path.

- `field_sets` has set operations on field paths (FieldsV1).
- `layouts` has the merge schema of each kind: which values are atomic, and which keys identify list items.
- `values` compares and merges JSON values according to that schema.
- `entries` has each manager's set of fields, and `packing` the compact form in which the store keeps them.
- `updates` and `applies` compute the ownership after an update and after an apply.
- `scopes` decides which fields a write may own. For example, a write to `status` cannot own the spec.
- `scales` translates ownership between an object and its scale subresource.
- `last_applied` migrates an object from client-side apply to server-side apply.
- `hidden_annotations` picks the annotations to omit from responses to Terraform: those that Orchestra itself
  has added to an object. Terraform would treat them as drift from its configuration, and remove them.
"""
