"""The cluster DNS server's cache of encoded replies, with which a repeated query is answered without parsing.

The key is the bytes of the query. Each reply is stored with its *dependencies*, and is removed when one of
them is invalidated.
"""

from collections.abc import Hashable, Iterable

# A query without its first two bytes, the DNS message ID. A query that came over TCP is wrapped in a tuple to
# give it a separate entry, since it may get a longer reply than over UDP.
QueryKey = bytes | tuple[bytes]
# Any value that identifies data from which replies are built, such as a Service's key or an IP address.
Dependency = Hashable

# Python's approximate memory overhead for an entry of `by_query`, and for a query in `_by_dependency`.
_REPLY_BYTES = 80
_INDEX_ENTRY_BYTES = 110


class ReplyCache:
    """Encoded replies by query. It evicts nothing: the responder clears it if `size_bytes` is too large."""

    def __init__(self) -> None:
        # The replies, also without the ID. Other modules keep a reference to this dict: do not rebind it.
        self.by_query: dict[QueryKey, bytes] = {}
        # Maps `hash(dependency)` to the queries whose replies depend on it. Storing only the hash, and a
        # single query without a list, saves memory. A hash collision is harmless: it removes a reply too
        # early. A query may still be listed here after another of its dependencies has removed its reply.
        self._by_dependency: dict[int, QueryKey | list[QueryKey]] = {}
        # The estimated memory of both dictionaries.
        self.size_bytes = 0

    def put(self, query: QueryKey, reply: bytes, dependencies: Iterable[Dependency]) -> None:
        """Stores a reply until one of its dependencies is invalidated."""
        self.by_query[query] = reply
        self.size_bytes += _REPLY_BYTES + len(reply)
        for dependency_hash in map(hash, dependencies):
            queries = self._by_dependency.get(dependency_hash)
            if isinstance(queries, list):
                queries.append(query)
            else:
                self._by_dependency[dependency_hash] = query if queries is None else [queries, query]
            self.size_bytes += _index_entry_bytes(query)

    def invalidate(self, dependency: Dependency) -> None:
        """Removes the replies that have this dependency."""
        queries = self._by_dependency.pop(hash(dependency), [])
        if not isinstance(queries, list):
            queries = [queries]
        for query in queries:
            self.size_bytes -= _index_entry_bytes(query)
            if (reply := self.by_query.pop(query, None)) is not None:
                self.size_bytes -= _REPLY_BYTES + len(reply)

    def clear(self) -> None:
        self.by_query.clear()
        self._by_dependency.clear()
        self.size_bytes = 0


def _index_entry_bytes(query: QueryKey) -> int:
    return _INDEX_ENTRY_BYTES + len(query if isinstance(query, bytes) else query[0])
