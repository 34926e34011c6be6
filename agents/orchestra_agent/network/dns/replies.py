"""Caches encoded replies by the bytes of their queries, so that a repeated query needs no parsing. Pure."""

from collections.abc import Hashable, Iterable

# A query without its id. One that came by TCP is in a tuple, since it may get a longer reply.
QueryKey = bytes | tuple[bytes]
# Something that replies depend on, such as a Service.
Topic = Hashable

# About what Python needs for an entry, beside its bytes.
_REPLY_BYTES = 80
_LISTING_BYTES = 110


class Replies:
    """The cache of encoded replies. Each reply is kept until a topic that it depends on changes."""

    def __init__(self) -> None:
        # The replies, without their ids. The servers read this dictionary directly, so it is never replaced.
        self.by_query: dict[QueryKey, bytes] = {}
        # The queries that depend on each topic. The key is the topic's hash, and a single query is stored
        # without a list, which saves two fifths of the memory. A collision of hashes only drops a reply too
        # early.
        self._by_topic: dict[int, QueryKey | list[QueryKey]] = {}
        self.size = 0

    def keep(self, query: QueryKey, reply: bytes, topics: Iterable[Topic]) -> None:
        """Keeps a reply until one of its topics is dropped."""
        self.by_query[query] = reply
        self.size += _REPLY_BYTES + len(reply)
        for topic in map(hash, topics):
            listed = self._by_topic.get(topic)
            if isinstance(listed, list):
                listed.append(query)
            else:
                self._by_topic[topic] = query if listed is None else [listed, query]
            self.size += _listing_bytes(query)

    def drop(self, topic: Topic) -> None:
        """Forgets the replies that depend on a topic."""
        listed = self._by_topic.pop(hash(topic), [])
        for query in listed if isinstance(listed, list) else [listed]:
            self.size -= _listing_bytes(query)
            if (reply := self.by_query.pop(query, None)) is not None:
                self.size -= _REPLY_BYTES + len(reply)

    def clear(self) -> None:
        """Forgets all replies."""
        self.by_query.clear()
        self._by_topic.clear()
        self.size = 0


def _listing_bytes(query: QueryKey) -> int:
    return _LISTING_BYTES + len(query if isinstance(query, bytes) else query[0])
