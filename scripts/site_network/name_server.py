"""A DNS server on the internet of a `SiteNetwork`, whose records a test changes."""

import contextlib
import socketserver
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence

import dns.message
import dns.query
import dns.rcode
import dns.rdatatype
import dns.rrset

from scripts.harness.network import CENTRE, run_with_input
from scripts.site_network.network import SiteNetwork

ADDRESS = "198.51.100.1"


@contextlib.contextmanager
def dns_server(
    address: str, port: int, fill_in: Callable[[dns.message.Message], None], *, tcp: bool = False
) -> Iterator[int]:
    """Serves DNS in threads, and yields the port. `fill_in` completes a reply that has only the question."""

    def reply_to(query: dns.message.Message) -> dns.message.Message:
        reply = dns.message.make_response(query, recursion_available=True)
        fill_in(reply)
        return reply

    class Handler(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            if tcp:
                dns.query.send_tcp(self.request, reply_to(dns.query.receive_tcp(self.request)[0]))
            else:
                data, sock = self.request
                sock.sendto(reply_to(dns.message.from_wire(data)).to_wire(), self.client_address)

    server_class = socketserver.ThreadingTCPServer if tcp else socketserver.ThreadingUDPServer
    with server_class((address, port), Handler) as server:
        server.daemon_threads = True
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield server.server_address[1]
        finally:
            server.shutdown()


def name_server(address: str, records: Mapping[str, Sequence[str]]) -> contextlib.AbstractContextManager[int]:
    """Answers at an address of this thread's network with what `records` has, or else with SERVFAIL."""

    def fill_in(reply: dns.message.Message) -> None:
        (question,) = reply.question
        addresses = records.get(question.name.to_text(omit_final_dot=True))
        if addresses is None:
            reply.set_rcode(dns.rcode.SERVFAIL)
        for each in addresses or ():
            if question.rdtype == (dns.rdatatype.AAAA if ":" in each else dns.rdatatype.A):
                reply.answer.append(dns.rrset.from_text(question.name, 0, "IN", question.rdtype, each))

    return dns_server(address, 53, fill_in)


@contextlib.contextmanager
def serving_names(network: SiteNetwork, records: Mapping[str, Sequence[str]]) -> Iterator[None]:
    """Answers at ADDRESS with the addresses that `records` has at that moment, or else with SERVFAIL."""
    with contextlib.ExitStack() as serving:
        with network.entered(CENTRE):
            run_with_input(["ip", "address", "replace", f"{ADDRESS}/32", "dev", "lo"], "")
            serving.enter_context(name_server(ADDRESS, records))
        yield
