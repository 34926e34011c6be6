"""The interface of a DNS provider, which writes the TXT records of DNS-01 challenges."""

from typing import Final, Protocol

# The TTL of a challenge's record, in seconds.
TTL: Final = 60
REQUEST_SECONDS: Final = 20


class DnsError(Exception):
    """A DNS operation has failed. The message is for users, and "it" in the message is the provider."""


class Refused(DnsError):
    """The provider has certainly not changed the zone, so there is nothing to clean up."""


class Provider(Protocol):
    """Changes one zone. Both methods are idempotent, and keep the name's other values.

    `name` is a full DNS name without the final dot. The methods may raise any exception of their library.
    """

    def add(self, name: str, value: str) -> None:
        """Adds a TXT record."""
        ...

    def remove(self, name: str, value: str) -> None:
        """Removes a TXT record."""
        ...
