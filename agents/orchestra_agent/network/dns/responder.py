"""Builds the cluster DNS server's reply to a query that is not in the reply cache.

The cluster's DNS settings may rewrite or answer a name. Otherwise names of the cluster are looked up in the
zone, and all others go to the forwarder. The reply cache holds encoded replies that were built from the
settings, the zone or the forwarder's own cache.
"""

import asyncio
from collections.abc import Callable, Iterable, Iterator, Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Final, Protocol

from dns.rcode import Rcode
from dns.rdataclass import RdataClass
from dns.rdatatype import RdataType
from dns.rdtypes.ANY.CNAME import CNAME

from orchestra.aio.waiting import spawn
from orchestra.objects.network.custom_dns import SettingsFile
from orchestra.objects.network.custom_dns.rules import Server
from orchestra.objects.network.dns_service import DNS_SERVICE, is_served_by_nodes
from orchestra.pb import agent_v1_pb2 as wire
from orchestra_agent.network.dns import messages
from orchestra_agent.network.dns.forwarder import DnsForwarder
from orchestra_agent.network.dns.messages import SERVFAIL, DnsAnswer, DnsQuestion, Message, Name, Record
from orchestra_agent.network.dns.proxy_link import RouteAddresses
from orchestra_agent.network.dns.quota import Quota
from orchestra_agent.network.dns.replies import Dependency, ReplyCache
from orchestra_agent.network.dns.settings import DnsServerSettings
from orchestra_agent.network.dns.zone import Zone, alias_record, answer_outside_zone
from orchestra_agent.network.services.catalog import LocalComposePod, ServiceCatalog, ServiceKey

if TYPE_CHECKING:
    from orchestra_agent.network.dns.custom_names import CustomNames

# The reply cache's size limit is the first number, plus the second (about one reply) for each Service.
REPLY_CACHE_BYTES = 512 << 10
REPLY_CACHE_BYTES_PER_SERVICE = 300
# The longest chain of CNAMEs (ExternalName Services) that is followed.
_ALIASES_MAX: Final = 8
# No record that the zone returns is smaller. This bounds the number of records that are built for a reply.
_SMALLEST_RECORD_BYTES: Final = 14
# The dependency of replies that may be reused only briefly. A timer removes them all from the cache after at
# most `DnsServerSettings.reuse_s` seconds.
_SHORT_LIVED: Final = object()
_NXDOMAIN: Final = DnsAnswer(Rcode.NXDOMAIN)
# The record types that give a host's addresses. SVCB and HTTPS may have them as hints.
_ADDRESS_TYPES: Final = (RdataType.A, RdataType.AAAA, RdataType.ANY, RdataType.SVCB, RdataType.HTTPS)


class _Rewrite(Record):
    """A CNAME that the client does not see: the records of its target get its name instead."""

    data: CNAME


class ClientNames(Protocol):
    """One Compose pod's view of the names."""

    @property
    def client(self) -> LocalComposePod: ...

    def look_up(self, question: DnsQuestion, zone: Zone, max_records: int) -> DnsAnswer | Name:
        """Returns the answer, or the name to look up as for any other client."""


ComposeView = Callable[[LocalComposePod], ClientNames]


class DnsResponder:
    """Answers queries from the cluster's zone, and hands other names to the forwarder.

    `own_address` is the IP address of this DNS server. `DnsServer` explains `docker_pods`.
    `route_addresses` returns the function that resolves the names of routes for a client, if it has one.
    """

    def __init__(
        self,
        catalog: ServiceCatalog,
        network: wire.ClusterNetwork,
        resolv_conf: Path,
        own_address: str,
        replies: ReplyCache,
        settings: DnsServerSettings,
        docker_pods: Mapping[str, list[str]],
        route_addresses: Callable[[str], RouteAddresses | None],
        compose_names: Callable[[str], ClientNames | None],
    ) -> None:
        self._compose_names = compose_names
        self._route_addresses = route_addresses
        self._docker_pods = docker_pods
        self._catalog = catalog
        self._own_address = own_address
        self._zone = Zone(catalog, network, own_address)
        self._forwarder = DnsForwarder(resolv_conf, own_address, settings)
        self._custom = self._custom_names(network)
        self._replies = replies
        self._cache_limit_bytes = REPLY_CACHE_BYTES
        self._reuse_s = settings.reuse_s
        # The timer that invalidates `_SHORT_LIVED`. It is set whenever the cache has such replies.
        self._expiry_timer: asyncio.TimerHandle | None = None
        # Limits the queries that wait for a resolver.
        self._quota = Quota(settings.waiting_max)
        # Those queries, each with its client's address. Each holds one slot of `_quota`.
        self._waiting: dict[asyncio.Task[bytes], str] = {}

    def set_network(self, network: wire.ClusterNetwork) -> None:
        """Applies a new cluster domain, new CIDRs or new DNS settings, and clears the reply cache."""
        self._zone = Zone(self._catalog, network, self._own_address)
        self._custom = self._custom_names(network)
        self._forwarder.forget_upstreams()
        self._replies.clear()

    def _custom_names(self, network: wire.ClusterNetwork) -> "CustomNames | None":
        if not network.dns_files:
            return None
        from orchestra_agent.network.dns.custom_names import CustomNames

        files = [SettingsFile(each.config_map, each.key, each.text) for each in network.dns_files]
        return CustomNames(files, self._is_own_server)

    def _is_own_server(self, server: Server) -> bool:
        """Whether a Corefile means the cluster's DNS by this resolver. Forwarding there would be a loop."""
        service = self._catalog.service(DNS_SERVICE)
        cluster_ips = service.spec.clusterIPs if service is not None and is_served_by_nodes(service) else ()
        return server.port is None and server.host in ("127.0.0.1", "::1", self._own_address, *cluster_ips)

    def service_changed(self, key: ServiceKey) -> None:
        """Invalidates the cached replies that depend on a Service, after it or its endpoints changed."""
        for dependency in self._zone.service_changed(key):
            self._replies.invalidate(dependency)
        if self._docker_pods:
            # The Service's short name may have been forwarded, and the resolver's answer cached.
            self._replies.invalidate(_SHORT_LIVED)

    def respond(self, data: bytes, client: str, tcp: bool) -> bytes | asyncio.Task[bytes]:
        """Returns the reply to a query, or a task for the reply if a resolver must be asked.

        Returns b"" if `data` is not a query, in which case nothing must be sent.
        """
        if not messages.is_query(data):
            return b""
        try:
            query = messages.decode(data)
        except messages.MalformedMessage:
            # The reply is only a header with FORMERR or NOTIMP.
            return messages.encode_rejection(data)
        # The size limit of the reply. Over UDP, the query's EDNS record may raise it.
        limit = messages.TCP_BYTES if tcp else query.udp_bytes
        if code := _refusal_code(query):
            return messages.encode_reply(query, DnsAnswer(code), limit)
        max_records = limit // _SMALLEST_RECORD_BYTES + 1
        compose_names = self._compose_names(client)
        if compose_names is None:
            namespace = self._namespace_with(query.question, self._docker_pods.get(client, ()))
            aliases, answer, dependencies = self._look_up_in_zone(query.question, max_records, namespace)
        else:
            aliases, answer, dependencies = self._look_up_for_compose(
                compose_names, query.question, max_records
            )
        # A question instead of an answer means that the name is outside of the cluster's zone.
        if isinstance(answer, DnsQuestion):
            forwarded = answer
            route = self._route_addresses(client) if forwarded.type in _ADDRESS_TYPES else None
            # This also reads the search domains again.
            cached = self._forwarder.cached(forwarded)
            if any(
                self._zone.is_cluster_name(each.name)
                for each in self._forwarder.without_search_domain(forwarded)
            ):
                # This is a fully qualified name of the cluster with a search domain of the machine appended.
                # Pods ask for it because they try the search list first (ndots:5). Do not forward it.
                cached = _NXDOMAIN
            elif route is not None:
                return self._forward(query, aliases, forwarded, limit, client, route)
            if cached is None:
                return self._forward(query, aliases, forwarded, limit, client)
            answer = self._keep_search_going(forwarded, cached)
        # An answer that is not authoritative comes from a resolver, and its TTLs count down. The zone returns
        # multiple records in random order, which has to vary between replies.
        if not answer.authoritative or len(answer.records) > 1:
            dependencies.add(_SHORT_LIVED)
        reply = _encode(query, aliases, answer, limit)
        if compose_names is not None:
            return reply
        docker_namespaces = set[str]().union(*self._docker_pods.values())
        if self._namespace_with(query.question, docker_namespaces):
            # The reply depends on the client, whereas all clients share the cache.
            return reply
        self._clear_cache_if_full()
        # The zone gives the dependency None to an answer that no Service affects. Drop it to save memory, but
        # keep at least one dependency: without any, the cache's `size_bytes` would omit the query's length.
        if dependencies != {None}:
            dependencies.discard(None)
        # The first two bytes of a message are its id, which differs for each query. A TCP query's key is
        # wrapped in a tuple so that it differs from the UDP key, because a TCP reply may be longer.
        cache_key = (data[2:],) if tcp else data[2:]
        self._replies.put(cache_key, reply[2:], dependencies)
        if _SHORT_LIVED in dependencies and self._expiry_timer is None:
            self._expiry_timer = asyncio.get_running_loop().call_later(
                self._reuse_s, self._expire_short_lived
            )
        return reply

    async def close(self) -> None:
        """Cancels the queries that wait for resolvers, and clears the reply cache."""
        self._replies.clear()
        if self._expiry_timer is not None:
            self._expiry_timer.cancel()
        for task in self._waiting:
            task.cancel()
        await self._forwarder.close()

    def _namespace_with(self, question: DnsQuestion, namespaces: Iterable[str]) -> str:
        """Returns the first namespace that has the question's name as a Service or an alias, or ""."""
        return next((each for each in namespaces if self._zone.has_short_name(each, question.name)), "")

    def _look_up_for_compose(
        self, names: ClientNames, question: DnsQuestion, max_records: int
    ) -> tuple[list[Record], DnsAnswer | DnsQuestion, set[Dependency]]:
        """Does what `_look_up_in_zone` does, in a Compose pod's view."""
        found = names.look_up(question, self._zone, max_records)
        if isinstance(found, DnsAnswer):
            return [], found, set()
        aliases, answer, dependencies = self._look_up_in_zone(question._replace(name=found), max_records, "")
        if names.client.is_internal and isinstance(answer, DnsQuestion):
            # A forwarded query would carry data out. With another code, a resolver would end its search.
            return [], _NXDOMAIN, set()
        if found != question.name:
            aliases.insert(0, alias_record(question.name, found))
        return aliases, answer, dependencies

    def _look_up_in_zone(
        self, question: DnsQuestion, max_records: int, namespace: str
    ) -> tuple[list[Record], DnsAnswer | DnsQuestion, set[Dependency]]:
        """Looks a question up in the zone, and follows the CNAMEs of ExternalName Services.

        Returns the CNAME records that were followed; the final answer, or the question to forward if the
        chain leaves the cluster; and the dependencies of that result. `namespace` is as for `Zone.answer`.
        """
        aliases: list[Record] = []
        dependencies = set()
        # As under Docker, the short name of a Service takes precedence over the settings.
        custom = None if namespace else self._custom
        original = question.name
        if custom is not None:
            question = question._replace(name=custom.rewritten(original))
            if question.name != original:
                aliases.append(_Rewrite(*alias_record(original, question.name)))
        while len(aliases) <= _ALIASES_MAX:
            answer = None if custom is None else custom.answer(question, original, max_records)
            dependency = None
            if answer is None:
                answer, dependency = self._zone.answer(
                    question.name, question.type, max_records, "" if aliases else namespace
                )
            dependencies.add(dependency)
            if answer is None:
                return aliases, self._routed(question, original), dependencies
            first = answer.records[0].data if answer.records else None
            if not isinstance(first, CNAME) or question.type in (RdataType.CNAME, RdataType.ANY):
                return aliases, answer, dependencies
            aliases += answer.records
            cname_target = first.target.labels[:-1]
            question = question._replace(name=cname_target)
            original = cname_target
            custom = self._custom
        return [], SERVFAIL, dependencies

    def _routed(self, question: DnsQuestion, original: Name) -> DnsQuestion:
        return question if self._custom is None else self._custom.routed(question, original)

    def _forward(
        self,
        query: Message,
        aliases: list[Record],
        question: DnsQuestion,
        limit: int,
        client: str,
        route: RouteAddresses | None = None,
    ) -> bytes | asyncio.Task[bytes]:
        if not self._quota.take(client):
            # Too many queries are waiting, so reply at once: with an expired cached answer, or with SERVFAIL.
            stale = self._forwarder.stale_or_servfail(question)
            return _encode(query, aliases, self._keep_search_going(question, stale), limit)

        async def reply() -> bytes:
            if route is None:
                answer = await self._forwarder.resolve(question, client)
            else:
                answer = await self._resolve_route(question, route, client)
            return _encode(query, aliases, self._keep_search_going(question, answer), limit)

        task = spawn(reply(), "dns reply")
        self._waiting[task] = client
        task.add_done_callback(lambda done: self._quota.release(self._waiting.pop(done)))
        return task

    async def _resolve_route(self, question: DnsQuestion, route: RouteAddresses, client: str) -> DnsAnswer:
        async def ask(asked: DnsQuestion) -> DnsAnswer:
            asked = self._routed(asked, asked.name)
            return self._forwarder.cached(asked) or await self._forwarder.resolve(asked, client)

        if addresses := await route(question.name, client, ask):
            return answer_outside_zone(question.name, addresses, question.type, len(addresses))
        return await ask(question)

    def _keep_search_going(self, question: DnsQuestion, answer: DnsAnswer) -> DnsAnswer:
        """Replaces SERVFAIL by NXDOMAIN if the name would resolve without its appended search domain.

        A client tries each domain of its search list before it asks for the name as it was given. musl stops
        at the first SERVFAIL, and would never reach the name that the zone or the cache can answer.
        """
        if answer.code != Rcode.SERVFAIL:
            return answer
        labels = question.name
        unsuffixed = self._forwarder.without_search_domain(question)
        starts_with_cluster_name = any(self._zone.is_cluster_name(labels[:end]) for end in range(len(labels)))
        if starts_with_cluster_name or any(map(self._forwarder.has_answer, unsuffixed)):
            return _NXDOMAIN
        if self._custom is not None and any(map(self._custom.resolves_otherwise, unsuffixed)):
            return _NXDOMAIN
        return answer

    def _clear_cache_if_full(self) -> None:
        # A full cache is simply emptied, which costs each frequent query one miss. Keeping an LRU order would
        # cost time at every hit.
        if self._replies.size_bytes > self._cache_limit_bytes:
            service_count = len(self._catalog.service_keys())
            self._cache_limit_bytes = REPLY_CACHE_BYTES + REPLY_CACHE_BYTES_PER_SERVICE * service_count
            if self._replies.size_bytes > self._cache_limit_bytes:
                self._replies.clear()

    def _expire_short_lived(self) -> None:
        self._expiry_timer = None
        self._replies.invalidate(_SHORT_LIVED)


def _refusal_code(query: Message) -> int:
    """Returns the error code for a query that this server does not support, or 0 if it is supported."""
    if query.header.opcode:
        return Rcode.NOTIMP
    if query.edns_version:
        return Rcode.BADVERS
    if query.class_ != RdataClass.IN or query.question.type in (RdataType.AXFR, RdataType.IXFR):
        return Rcode.REFUSED
    return 0


def _encode(query: Message, aliases: list[Record], answer: DnsAnswer, limit: int) -> bytes:
    if aliases:
        # In a CNAME chain, the response code refers to the last name, and the AA flag to the first.
        # Source: RFC 6604.
        answer = answer._replace(
            records=list(_without_rewrites([*aliases, *answer.records])), authoritative=True
        )
    return messages.encode_reply(query, answer, limit)


def _without_rewrites(records: Iterable[Record]) -> Iterator[Record]:
    rewrite: _Rewrite | None = None
    for record in records:
        if isinstance(record, _Rewrite):
            rewrite = record
        elif rewrite is not None and record.name == rewrite.data.target:
            yield record._replace(name=rewrite.name)
        else:
            yield record
