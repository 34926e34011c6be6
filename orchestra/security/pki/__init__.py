"""Keys, certificates and signed tokens, by the `cryptography` and `joserfc` packages.

It knows formats, and nothing of who is trusted. Those packages take megabytes, so agents and commands import
these modules only to make a key.
"""
