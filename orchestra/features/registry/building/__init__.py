"""Builds container images, and copies them between registries and tar archives.

An image is built from a folder, a Python wheel or an executable. Start reading at `build.py`.
`images/trees.py` defines how the modules of this package represent an image in memory.
"""
