"""Downloads programs from Debian's package archive, for machines that lack them.

It needs no apt, dpkg or gpg, so it also works on macOS and Windows.
"""
