"""The cluster's certificate authorities and secret keys.

`trust.py` changes the Trust record, which holds them in the store under a key of `store_layout.py`.
`master_keys.py` is one master's copy with the TLS settings that follow from it, and `key_file.py` keeps that
copy on disk.
"""
