"""The cluster's certificate authorities and secret keys.

The keyring holds the secret keys: the authorities' private keys, and the keys that sign ServiceAccount tokens
and that encrypt Secrets. The Trust record in the store has the authorities' certificates. Each master has a
key pair of its own, and Trust has one copy of the keyring for each master, encrypted with that master's
public key.
"""
