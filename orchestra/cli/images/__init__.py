"""The code that `push`, `up` and `image` share to build container images and to talk to registries.

The masters (control plane servers) have a built-in registry, which `masters_images.py` opens.
`registry_access.py` pushes images to it, and finds images there and in other registries.
"""
