"""The cluster's certificate authorities and secret keys.

The keyring holds the secret keys: the authorities' private keys, and the keys that sign ServiceAccount tokens
and that encrypt Secrets. The Trust record, a protobuf message in the cluster's key-value store, holds the
authorities' certificates. For each master (control plane server), it also holds the keyring encrypted with
that master's public key. `trust.py` changes the record, and `store_layout.py` says where in the store it is.
`master_keys.py` is one master's copy of the keyring and the record, with the TLS settings derived from them,
and `key_file.py` keeps that copy on disk.
"""
