"""Writes the records of DNS-01 challenges with dynamic updates (RFC 2136), signed with a TSIG key.

BIND, Knot, PowerDNS and Technitium accept these. dns-lexicon has such a provider too, but it reports a
refused update as a success, and supports only port 53.
"""

import socket
from collections.abc import Mapping
from typing import Final

import dns.exception
import dns.query
import dns.rcode
import dns.tsig
import dns.update

from orchestra.features.ingress.control.certificates.dns01.contract import (
    REQUEST_SECONDS,
    TTL,
    DnsError,
    Refused,
)
from orchestra.features.ingress.model.dns01.dns_zones import TSIG_ALGORITHMS, parse_server

_RCODE_CAUSES: Final = {
    dns.rcode.REFUSED: "its update policy does not let the key change this record",
    dns.rcode.NOTAUTH: "it does not serve this zone, or does not let the key change this record",
    dns.rcode.NOTZONE: "the record is outside of the zone",
}


class Rfc2136Provider:
    """A `contract.Provider` for the primary server of a zone."""

    def __init__(self, zone: str, options: Mapping[str, str]) -> None:
        self._zone = zone
        self._server = options["server"]
        algorithm = options.get("tsig-algorithm", TSIG_ALGORITHMS[0]).lower()
        self._key = dns.tsig.Key(
            options["tsig-key"],
            options["tsig-secret"],
            dns.tsig.HMAC_MD5 if algorithm == "hmac-md5" else algorithm,
        )

    def add(self, name: str, value: str) -> None:
        """Adds a TXT record."""
        update = dns.update.UpdateMessage(self._zone, keyring=self._key)
        update.add(f"{name}.", TTL, "TXT", f'"{value}"')
        self._send(update)

    def remove(self, name: str, value: str) -> None:
        """Removes a TXT record."""
        update = dns.update.UpdateMessage(self._zone, keyring=self._key)
        update.delete(f"{name}.", "TXT", f'"{value}"')
        self._send(update)

    def _send(self, update: dns.update.UpdateMessage) -> None:
        server = f"the server {self._server}"
        try:
            connection = socket.create_connection(parse_server(self._server), REQUEST_SECONDS)
        except OSError as error:
            raise Refused(f"{server} cannot be reached: {error.strerror or error}") from None
        with connection:
            # dnspython requires this of a socket that it is given.
            connection.setblocking(False)
            try:
                answer = dns.query.tcp(update, connection.getpeername()[0], REQUEST_SECONDS, sock=connection)
            except dns.tsig.PeerBadKey:
                raise Refused(
                    f"{server} accepts no TSIG key with this name and algorithm for the zone (BADKEY)"
                ) from None
            except dns.tsig.PeerBadSignature:
                raise Refused(f"{server} has another secret for the TSIG key (BADSIG)") from None
            except dns.tsig.PeerBadTime:
                raise Refused(f"the clocks of {server} and of the leading master differ (BADTIME)") from None
            except dns.exception.FormError as error:
                # A server that lacks the zone, or the key, may answer without a signature.
                raise DnsError(f"{server} may not serve this zone, or lack the key: {error}") from None
        rcode = answer.rcode()
        if rcode in _RCODE_CAUSES:
            raise Refused(f"{server} answers {rcode.name}: {_RCODE_CAUSES[rcode]}")
        if rcode != dns.rcode.NOERROR:
            raise DnsError(f"{server} answers {dns.rcode.to_text(rcode)}")
