"""Reads the resolvers from the machine's resolv.conf, and decides which of them to ask when."""

import asyncio
import socket
from pathlib import Path
from typing import Final

from dnslib import RCODE

from orchestra.base.log import get_logger
from orchestra.objects.pods.dns import NAMESERVERS_MAX
from orchestra_agent.network.dns.exchange import Reply, Resolver, ask
from orchestra_agent.network.dns.messages import Malformed, Name, Question, name_of
from orchestra_agent.network.dns.settings import Settings
from orchestra_agent.pod_model.spec.etc_files import parse_resolv_conf

log = get_logger("agent.dns")

# A resolver that another one has overtaken is asked last for this long.
_DEMOTED_S: Final = 30


class Resolvers:
    """The machine's resolvers, which are asked in turn until one gives a usable reply.

    `own` is the address of this server. It is left out, so that the server never asks itself.
    """

    def __init__(self, resolv_conf: Path, own: str, settings: Settings) -> None:
        self._path = resolv_conf
        self._own = own
        self._settings = settings
        self._text: str | None = None
        # The resolvers in the file's order, each with the time until which it is demoted.
        self._resolvers: dict[Resolver, float] = {}
        # The machine's search domains, which pods' resolvers append to names.
        self.searches: list[Name] = []
        # How many replies the resolvers have sent, including error replies.
        self.replies = 0

    def reload(self) -> bool:
        """Reads resolv.conf again, and returns whether it names other resolvers than before.

        Reading takes microseconds, and it follows links and bind mounts, whose changes inotify would miss.
        """
        try:
            text = self._path.read_bytes().decode("ascii", "replace")
        except OSError as error:
            # A program may be replacing the file: the known resolvers stay.
            log.debug("cannot read the machine's resolvers", error=error)
            text = self._text or ""
        if text == self._text:
            return False
        self._text = text
        before = list(self._resolvers)
        settings = parse_resolv_conf(text)
        self.searches = [name_of(each) for each in settings.searches]
        # Source of the default: resolv.conf(5).
        found = map(self._resolver, settings.servers or ["127.0.0.1"])
        self._resolvers = dict.fromkeys([each for each in found if each][:NAMESERVERS_MAX], 0)
        if not self._resolvers:
            log.warning("pods cannot resolve names outside the cluster: add a nameserver", file=self._path)
        return list(self._resolvers) != before

    def _resolver(self, host: str) -> Resolver | None:
        try:
            # The host is passed as bytes, because a string would load the IDNA codec.
            found = socket.getaddrinfo(
                host.encode(), self._settings.resolver_port, flags=socket.AI_NUMERICHOST
            )
        except socket.gaierror:
            log.warning("ignoring a nameserver that is no IP address", file=self._path, nameserver=host)
            return None
        family, *_, address = found[0]
        # Whatever port this server has, nftables leads port 53 of its address there.
        return None if address[0] == self._own else Resolver(family, address)

    async def ask(self, question: Question) -> Reply | None:
        """Returns the first reply with NOERROR or NXDOMAIN, or None if all resolvers fail.

        The next resolver is asked when one fails or is slow. A slow one may still win. Raises: TimeoutError.
        """
        now = self._settings.now()
        turns = sorted(self._resolvers, key=lambda each: self._resolvers[each] > now)
        asking: dict[asyncio.Task[Reply | None], Resolver] = {}
        try:
            async with asyncio.timeout(self._settings.lookup_s):
                while turns:
                    asking[asyncio.create_task(self._ask_one(turns[0], question))] = turns[0]
                    # This resolver gets another turn later, because a datagram may be lost.
                    turns.append(turns.pop(0))
                    done, _ = await asyncio.wait(
                        asking, timeout=self._settings.retry_s, return_when=asyncio.FIRST_COMPLETED
                    )
                    for task in done:
                        if (reply := task.result()) is not None:
                            self._demote_before(asking[task], list(asking.values()))
                            return reply
                        failed = asking.pop(task)
                        turns = [each for each in turns if each != failed]
                return None
        finally:
            for task in asking:
                task.cancel()

    def _demote_before(self, winner: Resolver, asked: list[Resolver]) -> None:
        for slow in asked[: asked.index(winner)]:
            if slow in self._resolvers:
                self._resolvers[slow] = self._settings.now() + _DEMOTED_S

    async def _ask_one(self, resolver: Resolver, question: Question) -> Reply | None:
        try:
            reply = await ask(resolver, question)
        except (OSError, EOFError, Malformed) as error:
            log.debug("a resolver failed", resolver=resolver.address[0], error=error)
            return None
        self.replies += 1
        return reply if reply.answer.code in (RCODE.NOERROR, RCODE.NXDOMAIN) else None
