"""A DNS server on the internet of a `SiteNetwork`, whose records a test changes."""

import contextlib
from collections.abc import Iterator, Mapping, Sequence

from dnslib import AAAA, QTYPE, RCODE, RR, A, DNSRecord
from dnslib.server import BaseResolver, DNSHandler, DNSLogger, DNSServer

from scripts.harness.network import CENTRE, run_with_input
from scripts.site_network.network import SiteNetwork

ADDRESS = "198.51.100.1"


class _Records(BaseResolver):
    def __init__(self, records: Mapping[str, Sequence[str]]) -> None:
        self._records = records

    def resolve(self, request: DNSRecord, handler: DNSHandler) -> DNSRecord:
        reply = request.reply()
        question = request.q
        addresses = self._records.get(str(question.qname).removesuffix("."))
        if addresses is None:
            reply.header.rcode = RCODE.SERVFAIL
        for address in addresses or ():
            kind, data = (QTYPE.AAAA, AAAA) if ":" in address else (QTYPE.A, A)
            if question.qtype == kind:
                reply.add_answer(RR(question.qname, kind, rdata=data(address)))
        return reply


@contextlib.contextmanager
def name_server(address: str, records: Mapping[str, Sequence[str]]) -> Iterator[None]:
    """Answers at an address of this thread's network with what `records` has, or else with SERVFAIL."""
    server = DNSServer(_Records(records), address, logger=DNSLogger(logf=lambda line: None))
    server.start_thread()
    try:
        yield
    finally:
        server.stop()
        server.server.server_close()


@contextlib.contextmanager
def serving_names(network: SiteNetwork, records: Mapping[str, Sequence[str]]) -> Iterator[None]:
    """Answers at ADDRESS with the addresses that `records` has at that moment, or else with SERVFAIL."""
    with contextlib.ExitStack() as serving:
        with network.entered(CENTRE):
            run_with_input(["ip", "address", "replace", f"{ADDRESS}/32", "dev", "lo"], "")
            serving.enter_context(name_server(ADDRESS, records))
        yield
