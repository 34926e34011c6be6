"""Builds container images, and copies them between registries and tar archives.

An image is built from a folder, a Python wheel or an executable. `orchestra push`, `orchestra image save` and
`orchestra image load` use this package. Start reading at `build.py`. `images.py` defines how the modules of
this package represent an image in memory.
"""
