"""Packs Orchestra with everything that it needs, and installs it on hosts, for `orchestra fleet`.

A "release" is one build of Orchestra's own code. A "bundle" is a release with the libraries for one platform,
and with a Python: the one in `orchestra.locked`, or else a copy of one that the host has. The release, the
libraries and the Python are each a "part": a .tar.gz file with a hash in its name. Equal names mean equal
content, so each part is sent to a host only once. The user's computer builds the parts, so a host needs no
network access, pip or venv.

Start at `builder.py`, which builds bundles, and at `releases.py`, which installs them.
"""
