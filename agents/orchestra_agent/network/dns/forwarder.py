"""Answers questions about names outside the cluster.

An answer comes from the cache or from one of the machine's resolvers. If they fail, a stale answer is used.
"""

import asyncio
from typing import Final

from dnslib import QTYPE

from orchestra.base.log import get_logger
from orchestra_agent.network.dns.cache import Cache
from orchestra_agent.network.dns.messages import Answer, Question
from orchestra_agent.network.dns.quota import Quota
from orchestra_agent.network.dns.resolvers import Resolvers
from orchestra_agent.network.dns.settings import Settings

log = get_logger("agent.dns")

# Every resolver answers this question at once, so it tells silent resolvers from a name that is slow to
# resolve.
_PROBE: Final = Question((), QTYPE.NS)


class Forwarder:
    """Forwards questions to the resolvers, and caches their replies.

    Equal questions share one lookup. That also ends a loop through a resolver that forwards to this server.
    """

    def __init__(self, resolvers: Resolvers, settings: Settings) -> None:
        self._resolvers = resolvers
        self._settings = settings
        self._cache = Cache()
        self._lookups: dict[Question, asyncio.Task[Answer]] = {}
        # A lookup goes on after its clients have had a stale answer, so lookups have their own limit.
        self._quota = Quota(settings.waiting_max)
        # The resolvers' count of replies when they were found silent. They count as silent until it changes.
        self._silent_at = -1

    def cached(self, question: Question) -> Answer | None:
        """Returns the cached answer, or None if the caller must use `resolve`."""
        now = self._settings.now()
        if self._resolvers.reload():
            # Other resolvers may know other names, as those of a VPN do.
            self._cache.expire(now)
            self._silent_at = -1
        return self._cache.get(question, now)

    def without_search_domain(self, question: Question) -> list[Question]:
        """Returns the questions that become this one if a search domain of the machine is appended."""
        name = question.name
        domains = self._resolvers.searches
        return [question._replace(name=name[: -len(each)]) for each in domains if name[-len(each) :] == each]

    def knows(self, question: Question) -> bool:
        """Whether the cache has an answer, even if only a stale one."""
        return self._cache.has_stale(question, self._settings.now())

    def stale(self, question: Question) -> Answer:
        """Returns the answer for a client that cannot wait: a stale one, or a failure."""
        return self._cache.stale(question, self._settings.now())

    async def resolve(self, question: Question, client: str) -> Answer:
        """Asks the resolvers. If they fail or take too long, it returns a stale answer or a failure."""
        lookup = self._start(question, client)
        if lookup is None:
            return self.stale(question)
        patience = None
        if self._silent_at == self._resolvers.replies:
            patience = self._settings.silent_wait_s
        elif self._cache.has_stale(question, self._settings.now()):
            patience = self._settings.stale_after_s
        await asyncio.wait([lookup], timeout=patience)
        return lookup.result() if lookup.done() else self.stale(question)

    async def close(self) -> None:
        """Ends all lookups."""
        for lookup in self._lookups.values():
            lookup.cancel()
        if self._lookups:
            await asyncio.wait(self._lookups.values())

    def _start(self, question: Question, client: str) -> asyncio.Task[Answer] | None:
        if question not in self._lookups and self._quota.take(client):
            self._lookups[question] = asyncio.create_task(self._look_up(question, client))
        return self._lookups.get(question)

    async def _look_up(self, question: Question, client: str) -> Answer:
        replies = self._resolvers.replies
        try:
            reply = await self._resolvers.ask(question)
        except TimeoutError:
            reply = None
            if replies == self._resolvers.replies != self._silent_at:
                self._heard_nothing(question)
        finally:
            del self._lookups[question]
            self._quota.release(client)
        if reply is None:
            self._cache.failed(question, self._settings.now())
            return self.stale(question)
        return self._cache.put(question, reply.data, reply.answer, self._settings.now())

    def _heard_nothing(self, question: Question) -> None:
        if question == _PROBE:
            log.warning("the machine's resolvers do not reply: pods get stale answers or SERVFAIL")
            self._silent_at = self._resolvers.replies
        else:
            self._start(_PROBE, "")
