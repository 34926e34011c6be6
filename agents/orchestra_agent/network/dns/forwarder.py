"""The part of the cluster DNS server that resolves names outside the cluster.

An answer comes from the cache or from one of the question's upstream resolvers. If they fail or are slow,
the client gets a *stale* answer: a cached answer whose TTL has expired (RFC 8767).

A set of resolvers counts as *silent* when a lookup has timed out, a probe query has then timed out too, and
none of them has sent any reply since. Clients then wait only briefly.
"""

import asyncio
from pathlib import Path
from typing import Final

from dns.rdatatype import RdataType

from orchestra.aio.waiting import spawn
from orchestra.base.log import get_logger
from orchestra.objects.network.custom_dns.rules import Server
from orchestra_agent.network.dns.cache import AnswerCache
from orchestra_agent.network.dns.messages import DnsAnswer, DnsQuestion
from orchestra_agent.network.dns.quota import Quota
from orchestra_agent.network.dns.resolvers import Resolvers
from orchestra_agent.network.dns.settings import DnsServerSettings

log = get_logger("agent.dns")

# A working resolver answers a query for the root zone's name servers at once. So this probe distinguishes
# silent resolvers from a name that is slow to resolve.
_PROBE: Final = DnsQuestion((), RdataType.NS)


class DnsForwarder:
    """Forwards questions to the resolvers, and caches their replies.

    Concurrent equal questions share one lookup. So if an upstream resolver forwards a question back to this
    server, it is not forwarded again in an endless loop: it waits for the lookup that is in progress.
    """

    def __init__(self, resolv_conf: Path, own_address: str, settings: DnsServerSettings) -> None:
        self._resolv_conf = resolv_conf
        self._own_address = own_address
        self._of_machine = Resolvers(resolv_conf, own_address, settings)
        # By `DnsQuestion.upstream`.
        self._of_settings: dict[tuple[Server, ...], Resolvers] = {}
        self._settings = settings
        self._cache = AnswerCache()
        # The lookups in progress. Each holds one slot of `_quota`.
        self._lookups: dict[DnsQuestion, asyncio.Task[DnsAnswer]] = {}
        # A lookup counts until it ends, even if its clients have already received a stale answer.
        self._quota = Quota(settings.waiting_max)

    def forget_upstreams(self) -> None:
        """Forgets the resolvers of earlier DNS settings."""
        self._of_settings.clear()

    def _resolvers_for(self, question: DnsQuestion) -> Resolvers:
        if not question.upstream:
            return self._of_machine
        resolvers = self._of_settings.get(question.upstream)
        if resolvers is None:
            resolvers = Resolvers(self._resolv_conf, self._own_address, self._settings, question.upstream)
            resolvers.reload()
            self._of_settings[question.upstream] = resolvers
        return resolvers

    def cached(self, question: DnsQuestion) -> DnsAnswer | None:
        """Returns the cached answer, or None if the caller must use `resolve`."""
        now = self._settings.now()
        if self._of_machine.reload():
            # The new resolvers may give different answers, for example after a VPN has connected. The old
            # answers stay in the cache as stale ones.
            self._cache.expire_all(now)
            self._of_machine.reply_count_when_silent = -1
            # The settings may name the machine's resolvers too.
            self.forget_upstreams()
        return self._cache.get(question, now)

    def without_search_domain(self, question: DnsQuestion) -> list[DnsQuestion]:
        """Returns the question as it may have been before the client appended a search domain to the name.

        There is one result for each of the machine's search domains that the name ends in. With the search
        domain "lan", the question for "example.org.lan" gives that for "example.org".
        """
        name = question.name
        return [
            question._replace(name=name[: -len(domain)])
            for domain in self._of_machine.search_domains
            if name[-len(domain) :] == domain
        ]

    def has_answer(self, question: DnsQuestion) -> bool:
        """Returns whether the cache has an answer, fresh or stale."""
        return self._cache.has_usable(question, self._settings.now())

    def stale_or_servfail(self, question: DnsQuestion) -> DnsAnswer:
        """Returns the answer for a client that cannot wait: the stale answer, or else SERVFAIL."""
        return self._cache.stale_or_servfail(question, self._settings.now())

    async def resolve(self, question: DnsQuestion, client: str) -> DnsAnswer:
        """Asks the resolvers. If they fail or take too long, returns a stale answer or SERVFAIL.

        `client` is the client's IP address, whose quota a new lookup is charged to.
        """
        lookup = self._start_or_join_lookup(question, client)
        if lookup is None:
            return self.stale_or_servfail(question)
        # `timeout_s` is how long this client waits before it gets the stale answer or SERVFAIL. With None, it
        # waits until the lookup ends.
        timeout_s = None
        if self._resolvers_for(question).are_silent:
            timeout_s = self._settings.silent_wait_s
        elif self._cache.has_usable(question, self._settings.now()):
            timeout_s = self._settings.stale_after_s
        await asyncio.wait([lookup], timeout=timeout_s)
        return lookup.result() if lookup.done() else self.stale_or_servfail(question)

    async def close(self) -> None:
        """Cancels all lookups, and waits until they have ended."""
        for lookup in self._lookups.values():
            lookup.cancel()
        if self._lookups:
            await asyncio.wait(self._lookups.values())

    def _start_or_join_lookup(self, question: DnsQuestion, client: str) -> asyncio.Task[DnsAnswer] | None:
        """Returns the lookup task for a question, or None if a new task would exceed the quota."""
        if question not in self._lookups and self._quota.take(client):
            self._lookups[question] = spawn(self._look_up(question, client), "dns lookup")
        return self._lookups.get(question)

    async def _look_up(self, question: DnsQuestion, client: str) -> DnsAnswer:
        resolvers = self._resolvers_for(question)
        reply_count_before = resolvers.reply_count
        try:
            reply = await resolvers.ask(question)
        except TimeoutError:
            reply = None
            if resolvers.reply_count == reply_count_before and not resolvers.are_silent:
                self._probe_or_mark_silent(resolvers, question)
        finally:
            del self._lookups[question]
            self._quota.release(client)
        if reply is None:
            # For a while, `cached` then returns the stale answer or SERVFAIL, so no new lookup is started.
            self._cache.record_failure(question, self._settings.now())
            return self.stale_or_servfail(question)
        return self._cache.put(question, reply.data, reply.answer, self._settings.now())

    def _probe_or_mark_silent(self, resolvers: Resolvers, timed_out: DnsQuestion) -> None:
        """Handles a lookup during which no resolver has replied to anything."""
        probe = _PROBE._replace(upstream=timed_out.upstream)
        if timed_out == probe:
            hosts = " ".join(each.host for each in probe.upstream)
            whose = f"the resolvers {hosts}" if hosts else "the machine's resolvers"
            log.warning(f"{whose} do not reply: pods get stale answers or SERVFAIL")
            resolvers.reply_count_when_silent = resolvers.reply_count
        else:
            # No client has asked for the probe, so it is charged to a quota of its own.
            self._start_or_join_lookup(probe, client="")
