"""The cluster's certificate authorities and secret keys.

The keyring holds the secret keys. The Trust record holds the authorities' certificates, and an encrypted copy
of the keyring for each master. `trust.py` changes that record, and `store_layout.py` names its store key.
`master_keys.py` is one master's copy of both, with the TLS settings derived from them, and `key_file.py`
keeps that copy on disk.
"""
