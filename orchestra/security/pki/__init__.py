"""Creates and parses keys, certificates and signed tokens, with the packages `cryptography` and `joserfc`.

This package handles only formats; `security/access` decides which callers are trusted. The two libraries
take megabytes of memory, so the node daemon and the command line import these modules only when they need
them, such as to create a key.
"""
