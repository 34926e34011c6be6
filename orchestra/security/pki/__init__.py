"""Creates and parses keys, certificates and signed tokens, with the packages `cryptography` and `joserfc`.

This package handles only formats; `security/access` decides which callers are trusted. The two libraries take
megabytes of memory, so programs that rarely need them import the modules of this package lazily.
"""
