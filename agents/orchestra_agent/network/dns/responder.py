"""Makes the reply to a query, from the zone and the forwarder, and keeps it for the next equal query."""

import asyncio
from pathlib import Path
from typing import Final

from dnslib import CLASS, QTYPE, RCODE, RR

from orchestra.pb import agent_v1_pb2 as wire
from orchestra_agent.network.dns import messages
from orchestra_agent.network.dns.forwarder import Forwarder
from orchestra_agent.network.dns.messages import FAILURE, Answer, Message, Question
from orchestra_agent.network.dns.quota import Quota
from orchestra_agent.network.dns.replies import Replies, Topic
from orchestra_agent.network.dns.resolvers import Resolvers
from orchestra_agent.network.dns.settings import Settings
from orchestra_agent.network.dns.zone import Zone
from orchestra_agent.network.services.catalog import Key, ServiceCatalog

# The memory for cached replies. Each Service adds room for about one more reply.
KEPT_BYTES = 512 << 10
KEPT_BYTES_PER_SERVICE = 300
_ALIASES_MAX: Final = 8
_SMALLEST_RECORD_BYTES: Final = 14
# The topic of replies that are reused only for a moment.
_BRIEF: Final = object()
_NO_NAME: Final = Answer(RCODE.NXDOMAIN)


class Responder:
    """Answers queries from the cluster's zone, and hands other names to the forwarder.

    `own` is the address of this server.
    """

    def __init__(
        self,
        catalog: ServiceCatalog,
        network: wire.ClusterNetwork,
        resolv_conf: Path,
        own: str,
        replies: Replies,
        settings: Settings,
    ) -> None:
        self._catalog = catalog
        self._address = own
        self._zone = Zone(catalog, network, self._address)
        self._forwarder = Forwarder(Resolvers(resolv_conf, own, settings), settings)
        self._replies = replies
        self._room = KEPT_BYTES
        self._reuse_s = settings.reuse_s
        self._expiry: asyncio.TimerHandle | None = None
        self._quota = Quota(settings.waiting_max)
        self._waiting: dict[asyncio.Task[bytes], str] = {}

    def set_network(self, network: wire.ClusterNetwork) -> None:
        """Takes a new domain or new ranges, and forgets all cached replies."""
        self._zone = Zone(self._catalog, network, self._address)
        self._replies.clear()

    def changed(self, key: Key) -> None:
        """Forgets the cached replies that depend on a Service, after it or one of its slices has changed."""
        for topic in self._zone.changed(key):
            self._replies.drop(topic)

    def respond(self, data: bytes, client: str, tcp: bool) -> bytes | asyncio.Task[bytes]:
        """Returns the reply to a query, or a task for the reply if a resolver must be asked.

        Bytes that are no query get b"", which means that nothing is sent.
        """
        if not messages.is_query(data):
            return b""
        try:
            query = messages.decode(data)
        except messages.Malformed:
            return messages.encode_rejection(data)
        limit = messages.TCP_BYTES if tcp else query.udp_bytes
        if code := _refusal(query):
            return messages.encode_reply(query, Answer(code), limit)
        aliases, answer, topics = self._follow(query.question, limit // _SMALLEST_RECORD_BYTES + 1)
        if isinstance(answer, Question):
            cached = self._forwarder.cached(answer)
            if any(
                self._zone.is_cluster_name(each.name)
                for each in self._forwarder.without_search_domain(answer)
            ):
                # A full name of the cluster has fewer than five dots, so resolvers try the search list first.
                cached = _NO_NAME
            if cached is None:
                return self._forward(query, aliases, answer, limit, client)
            answer = self._search_on(answer, cached)
        if not answer.authoritative or len(answer.records) > 1:
            topics.add(_BRIEF)
        reply = _encode(query, aliases, answer, limit)
        self._make_room()
        self._replies.keep((data[2:],) if tcp else data[2:], reply[2:], topics - {None} or {None})
        if _BRIEF in topics and self._expiry is None:
            self._expiry = asyncio.get_running_loop().call_later(self._reuse_s, self._expire)
        return reply

    async def close(self) -> None:
        """Cancels the queries that wait for resolvers, and forgets the cached replies."""
        self._replies.clear()
        if self._expiry is not None:
            self._expiry.cancel()
        for task in self._waiting:
            task.cancel()
        await self._forwarder.close()

    def _follow(self, question: Question, most: int) -> tuple[list[RR], Answer | Question, set[Topic]]:
        """Looks a question up in the zone, and follows the CNAMEs of ExternalName Services.

        Returns those CNAME records, then the final answer or else the question to forward, then the topics
        that the result depends on.
        """
        aliases: list[RR] = []
        topics = set()
        while len(aliases) <= _ALIASES_MAX:
            answer, topic = self._zone.answer(question.name, question.type, most)
            topics.add(topic)
            if answer is None:
                return aliases, question, topics
            is_alias = answer.records and answer.records[0].rtype == QTYPE.CNAME
            if not is_alias or question.type in (QTYPE.CNAME, QTYPE.ANY):
                return aliases, answer, topics
            aliases += answer.records
            question = question._replace(name=answer.records[0].rdata.label.label)
        return [], FAILURE, topics

    def _forward(
        self, query: Message, aliases: list[RR], question: Question, limit: int, client: str
    ) -> bytes | asyncio.Task[bytes]:
        if not self._quota.take(client):
            return _encode(query, aliases, self._search_on(question, self._forwarder.stale(question)), limit)

        async def reply() -> bytes:
            answer = await self._forwarder.resolve(question, client)
            return _encode(query, aliases, self._search_on(question, answer), limit)

        task = asyncio.create_task(reply())
        self._waiting[task] = client
        task.add_done_callback(lambda done: self._quota.release(self._waiting.pop(done)))
        return task

    def _search_on(self, question: Question, answer: Answer) -> Answer:
        """Turns a failure into NXDOMAIN if the name is a step of a search list towards one that is known.

        musl ends its search at the first failure, and would never ask for the name itself.
        """
        if answer.code != RCODE.SERVFAIL:
            return answer
        name = question.name
        bare = self._forwarder.without_search_domain(question)
        is_ours = any(self._zone.is_cluster_name(name[:end]) for end in range(len(name)))
        return _NO_NAME if is_ours or any(map(self._forwarder.knows, bare)) else answer

    def _make_room(self) -> None:
        # A full cache is simply emptied, which costs each frequent query one miss. Keeping the order of use
        # would cost time at every hit.
        if self._replies.size > self._room:
            self._room = KEPT_BYTES + KEPT_BYTES_PER_SERVICE * len(self._catalog.service_keys())
            if self._replies.size > self._room:
                self._replies.clear()

    def _expire(self) -> None:
        self._expiry = None
        self._replies.drop(_BRIEF)


def _refusal(query: Message) -> int:
    """Returns the error code for a query that this server does not serve, or 0 for one that it does."""
    if query.header.opcode:
        return int(RCODE.NOTIMP)
    if query.edns is not None and query.edns.edns_ver:
        return messages.BADVERS
    if query.asked.qclass != CLASS.IN or query.question.type in (QTYPE.AXFR, QTYPE.IXFR):
        return int(RCODE.REFUSED)
    return 0


def _encode(query: Message, aliases: list[RR], answer: Answer, limit: int) -> bytes:
    if aliases:
        # The code is that of the last name, and the authority that of the first (RFC 6604).
        answer = answer._replace(records=[*aliases, *answer.records], authoritative=True)
    return messages.encode_reply(query, answer, limit)
