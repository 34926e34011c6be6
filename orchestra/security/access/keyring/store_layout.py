"""Where the store keeps what decides who is let in. The messages are those of trust_v1.proto."""

from typing import Final

PREFIX: Final = b"/orchestra/"
TRUST: Final = PREFIX + b"trust"
CREDENTIALS: Final = PREFIX + b"credentials/"
# Written with every change of the others, so that one read tells whether a cache is current.
CHANGES: Final = PREFIX + b"changes"
