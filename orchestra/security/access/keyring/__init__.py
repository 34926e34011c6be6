"""The cluster's certificate authorities and secret keys.

The keyring holds the secret keys: the authorities' private keys, and the keys that sign ServiceAccount tokens
and that encrypt Secrets. The cluster's key-value store has a protobuf message named Trust, with the
authorities' certificates. Each master (control plane server) has a key pair of its own, and Trust has one
copy of the keyring for each master, encrypted with that master's public key.

`trust.py` changes the Trust message, and `store_layout.py` says where in the store it is. `master_keys.py` is
one master's copy of the keyring and of Trust, with the TLS settings derived from them, and `key_file.py`
keeps that copy on disk.
"""
