"""Builds images from folders, wheels and binaries, and copies images between registries and archives.

`orchestra push` and the commands for image archives use it. Start reading at `build.py`. `images.py` defines
how the modules of this package represent an image in memory.
"""
