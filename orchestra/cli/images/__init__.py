"""Code that builds container images and talks to registries, which several commands share.

These are `orchestra push` (builds and uploads an image), `orchestra up` (runs a local cluster, and can build
an application for it) and `orchestra image` (lists, pulls and removes images).

The masters (control plane servers) have a built-in registry, to which `masters_images.py` connects.
`registry_access.py` pushes images to it, and finds images there and in other registries.
"""
