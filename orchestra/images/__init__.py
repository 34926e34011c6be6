"""Reads, builds, transfers and stores container images.

`oci` has the image formats, `distribution` pulls and pushes, and `building` makes images from folders and
programs. `registry` is the masters' built-in registry, and `cache` the mirror of test clusters. Nodes need
only `oci` and `distribution`. This file imports nothing, so that nodes do not load the other packages.
"""
