"""The keys under which the cluster's key-value store has the data that authentication uses.

Their values are messages of `trust_v1.proto`. A master is a control plane server, and a join token is the
secret with which a machine joins the cluster.
"""

from typing import Final

PREFIX: Final = b"/orchestra/"
# The message `Trust`. It has the cluster's certificate authorities, and the cluster's secret keys (for
# signing, and for encrypting Secrets). Each master has a copy of those keys, encrypted with its public key.
TRUST: Final = PREFIX + b"trust"
# The prefix of the credentials of users and nodes, and of join tokens. The credential's ID follows.
CREDENTIALS: Final = PREFIX + b"credentials/"
# An empty value that is written with every change of the store keys above, so that its revision shows whether
# a master's cache of their values is current.
CHANGES: Final = PREFIX + b"changes"
