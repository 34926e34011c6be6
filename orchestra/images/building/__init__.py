"""Builds images from folders, wheels and binaries, and copies images between registries and archives.

`orchestra push` and the commands for image archives use it. Start with `build`; `images` has the in-memory
form of an image that all modules here share.
"""
