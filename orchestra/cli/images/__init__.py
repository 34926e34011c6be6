"""Code that builds container images and talks to registries.

Three commands share it: `orchestra push` (builds and uploads an image), `orchestra up` (runs a local cluster,
and can build an image from the user's source code) and `orchestra image` (lists, pulls and removes images).

Orchestra's control plane servers ("masters") have a built-in image registry. `masters_images.py` is the
client for it. `registry_access.py` pushes images to it, and finds images there and in other registries.
"""
