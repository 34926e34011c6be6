"""Downloads HAProxy from Debian's package archive, for machines that lack it.

It needs no apt, dpkg or gpg, so it also works on macOS and Windows. Start at
`features/ingress/hosts/debian.py`.
"""
