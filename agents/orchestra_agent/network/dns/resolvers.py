"""The upstream resolvers of the cluster DNS server: which they are, and in which order they are asked.

They are the name servers in the machine's resolv.conf, or those that the cluster's DNS settings name.
"""

import asyncio
import socket
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from dns.rcode import Rcode

from orchestra.base.log import get_logger
from orchestra.objects.network.custom_dns.rules import RESOLV_CONF, Server
from orchestra.objects.pods.dns import NAMESERVERS_MAX
from orchestra_agent.network.dns.exchange import Resolver, ResolverReply, ask
from orchestra_agent.network.dns.messages import DnsQuestion, MalformedMessage, Name, parse_name
from orchestra_agent.network.dns.settings import DnsServerSettings
from orchestra_agent.pod_model.spec.etc_files import parse_resolv_conf

log = get_logger("agent.dns")

# For this long, a *demoted* resolver is asked after the others. A resolver is demoted when another one, which
# was asked later, answers before it.
_DEMOTED_S: Final = 30


class Resolvers:
    """Resolvers that are asked in turn until one gives a usable reply. Without `servers`, the machine's.

    `own_address` is the address of this DNS server. It is skipped, so that the server never asks itself.
    """

    def __init__(
        self, resolv_conf: Path, own_address: str, settings: DnsServerSettings, servers: Sequence[Server] = ()
    ) -> None:
        self._servers = servers or (Server(RESOLV_CONF),)
        self._path = resolv_conf
        self._own_address = own_address
        self._settings = settings
        # The content of resolv.conf at the last `reload`.
        self._text: str | None = None
        # The resolvers in the file's order, each with the time until which it is demoted (0 if it never was).
        self._resolvers: dict[Resolver, float] = {}
        # The machine's search domains. Pods inherit them, and append them to the names that they look up.
        self.search_domains: list[Name] = []
        # How many replies the resolvers have sent, including errors. While it grows, some resolver still
        # responds.
        self.reply_count = 0
        # The value of `reply_count` when a probe has timed out, or -1.
        self.reply_count_when_silent = -1

    @property
    def are_silent(self) -> bool:
        return self.reply_count == self.reply_count_when_silent

    def reload(self) -> bool:
        """Reads resolv.conf again, and returns whether its list of resolvers has changed.

        The file is read every time rather than watched. Reading takes microseconds, and follows symbolic
        links and bind mounts, whose changes inotify would miss.
        """
        try:
            text = self._path.read_bytes().decode("ascii", "replace")
        except OSError as error:
            # A program may be replacing the file, so keep the current resolvers.
            log.debug("cannot read the machine's resolvers", error=error)
            text = self._text or ""
        if text == self._text:
            return False
        self._text = text
        before = list(self._resolvers)
        parsed = parse_resolv_conf(text)
        self.search_domains = [parse_name(domain) for domain in parsed.searches]
        self._resolvers = {}
        for server in self._servers:
            # Without a nameserver line, the default is 127.0.0.1; see resolv.conf(5).
            hosts = (parsed.servers or ["127.0.0.1"]) if server.host == RESOLV_CONF else [server.host]
            resolvers = [self._parse_nameserver(server._replace(host=host)) for host in hosts]
            usable = [resolver for resolver in resolvers if resolver is not None]
            self._resolvers |= dict.fromkeys(usable[:NAMESERVERS_MAX], 0)
        if not self._resolvers:
            log.warning("pods cannot resolve names outside the cluster: add a nameserver", file=self._path)
        return list(self._resolvers) != before

    def _parse_nameserver(self, server: Server) -> Resolver | None:
        """Returns the socket address of a name server, or None if it is invalid or is this server."""
        try:
            # Given a str, getaddrinfo would import Python's "idna" codec, which an IP address does not need.
            found = socket.getaddrinfo(
                server.host.encode(), server.port or self._settings.resolver_port, flags=socket.AI_NUMERICHOST
            )
        except socket.gaierror:
            log.warning(
                "ignoring a nameserver that is no IP address", file=self._path, nameserver=server.host
            )
            return None
        family, *_, address = found[0]
        # Port 53 of `own_address` always leads to this server. If the server listens on another port,
        # nftables redirects port 53 to that one.
        is_own = address[0] == self._own_address and server.port is None
        return None if is_own else Resolver(family, address, server.only_tcp)

    async def ask(self, question: DnsQuestion) -> ResolverReply | None:
        """Returns the first reply with NOERROR or NXDOMAIN, or None if all resolvers fail.

        The next resolver is asked as soon as one fails or is slow. A slow resolver's reply still counts if it
        arrives first. Raises: TimeoutError.
        """
        now = self._settings.now()
        # The resolvers that have not failed, in the order in which to ask them. Demoted resolvers come last.
        rotation = sorted(self._resolvers, key=lambda each: self._resolvers[each] > now)
        in_flight: dict[asyncio.Task[ResolverReply | None], Resolver] = {}
        try:
            async with asyncio.timeout(self._settings.lookup_s):
                while rotation:
                    in_flight[asyncio.create_task(self._ask_one(rotation[0], question))] = rotation[0]
                    # This resolver is asked again later, because a datagram may be lost.
                    rotation.append(rotation.pop(0))
                    done, _ = await asyncio.wait(
                        in_flight, timeout=self._settings.retry_s, return_when=asyncio.FIRST_COMPLETED
                    )
                    for task in done:
                        if (reply := task.result()) is not None:
                            self._demote_before(in_flight[task], list(in_flight.values()))
                            return reply
                        failed = in_flight.pop(task)
                        rotation = [each for each in rotation if each != failed]
                return None
        finally:
            for task in in_flight:
                task.cancel()

    def _demote_before(self, winner: Resolver, asked: list[Resolver]) -> None:
        """Demotes the resolvers that were asked before the winner and have not answered yet."""
        for slow in asked[: asked.index(winner)]:
            if slow in self._resolvers:
                self._resolvers[slow] = self._settings.now() + _DEMOTED_S

    async def _ask_one(self, resolver: Resolver, question: DnsQuestion) -> ResolverReply | None:
        try:
            reply = await ask(resolver, question)
        except (OSError, EOFError, MalformedMessage) as error:
            log.debug("a resolver failed", resolver=resolver.address[0], error=error)
            return None
        self.reply_count += 1
        return reply if reply.answer.code in (Rcode.NOERROR, Rcode.NXDOMAIN) else None
