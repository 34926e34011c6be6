"""The leader's table of the objects that every agent needs, such as Services, with their recent changes.

Changes are recorded with `put`, once for all agents. A change replaces an earlier one of the same object. The
outbox of each session reads the changes that its agent lacks. An *entry* is an encoded update with its store
revision and its hash.

`seal` closes the changes so far into a *chunk*, and advances the table's *position*. A position has the
number of seals so far, a store revision, and a *digest*, which is a hash of all objects. An agent's position
is that of the last chunk it was sent.

The leader also sends the agent that position's revision and digest, as a *bookmark*. An agent that
reconnects, perhaps to a new leader, sends the bookmark back. If its digest equals the table's, the agent is
up to date. Otherwise the revision may let the leader send only the later changes.

A pod gets environment variables for the Services of its namespace, so a node must learn of a new Service
before it gets a pod that was created later. The Service's update can be sent ahead of the pod without waiting
for `seal`, as a *preview*. Its *scope* is the namespace of the pods that it must precede, or ALL_PODS.
"""

from collections import OrderedDict, deque
from collections.abc import Hashable, Iterable
from hashlib import blake2b
from typing import Final, NamedTuple

from orchestra.control.agents.delivery.shared_chunks import PACK_FORMAT, Chunk, SharedEntry, TablePosition

# The revision given to shared data without a resourceVersion: the cluster's network settings, and the tags in
# the built-in registry. It is newer than any bookmark, so that data is sent in every new session. The digest
# does not cover it.
ALWAYS_NEW: Final = 1 << 62
# The scope of an object that must precede the pods of all namespaces.
ALL_PODS: Final = ""
# How many removed objects are remembered for agents that are behind.
REMOVALS_MAX: Final = 8192
# How many chunks are kept. An agent that is further behind gets one *catch-up* chunk instead, with the newest
# state of each changed object.
CHUNKS_MAX: Final = 4
# How many catch-up chunks are cached.
_CATCH_UPS_MAX: Final = 8
_DIGEST_BYTES: Final = 16
_REVISION_BYTES: Final = 8


class InitialChunks(NamedTuple):
    """The first chunks of a session. If `is_resumed`, they omit the objects that the agent already has."""

    chunks: list[Chunk]
    is_resumed: bool


def _hash(data: bytes) -> bytes:
    return blake2b(data, digest_size=_DIGEST_BYTES, salt=PACK_FORMAT).digest()


class SharedTable:
    """Holds the encoded update of each shared object.

    It keeps at most two entries for each object (as of the last seal, and an unsealed change), REMOVALS_MAX
    removals, and CHUNKS_MAX chunks of changes.
    """

    def __init__(self) -> None:
        self.position = TablePosition(number=0, revision=0, digest=0, drain_version=0)
        # The id of the cluster, within which revisions can be compared. The control plane sets it. While it
        # is empty, a bookmark's revision is not used.
        self.cluster = ""
        # How many changes there have been since the last seal.
        self.unsealed_count = 0
        # The changes since the last seal, by the object's key.
        self._changed: dict[Hashable, SharedEntry] = {}
        # By scope: the keys of the unsealed changes that must precede its pods, in order and with
        # repetitions.
        self._previews: dict[str, list[Hashable]] = {}
        # The existing objects and the removed objects (oldest first) as of the last seal. No key is in both.
        self._existing: dict[Hashable, SharedEntry] = {}
        self._removed: OrderedDict[Hashable, SharedEntry] = OrderedDict()
        # The XOR of the hashes of all objects, sealed or not, except those with the revision ALWAYS_NEW.
        self._digest = 0
        # No removal after this revision has been dropped from `_removed`.
        self._removals_kept_after = 0
        # The informers of the shared objects have delivered every removal after this revision. Earlier ones
        # may have been missed.
        self._removals_seen_after = 0
        self._recent: deque[Chunk] = deque(maxlen=CHUNKS_MAX)
        # A cached chunk with all objects, for new agents. It is kept while `_recent` has all later chunks.
        self._full_chunk: Chunk | None = None
        # By revision: a cached chunk with all changes after that revision. Each seal clears this.
        self._catch_ups: dict[int, Chunk] = {}

    def next_position_number(self) -> int:
        """Returns the number of the first position that includes all changes so far."""
        return self.position.number + 1 if self.unsealed_count else self.position.number

    def put(self, key: Hashable, entry: SharedEntry, precedes: str | None = None) -> bool:
        """Records an object or its removal, and returns whether that is a change.

        `precedes` is the namespace whose pods must not reach their nodes before this change, or ALL_PODS.
        """
        old = self._changed.get(key) or self._existing.get(key)
        is_unchanged = entry.is_removal if old is None else old.update == entry.update
        if is_unchanged:
            return False
        if not entry.is_removal and entry.revision != ALWAYS_NEW:
            entry.digest = int.from_bytes(_hash(entry.update))
        self._digest ^= entry.digest ^ (old.digest if old is not None else 0)
        self._changed[key] = entry
        self.unsealed_count += 1
        if precedes is not None:
            self._previews.setdefault(precedes, []).append(key)
        return True

    def set_revisions(self, keys: Iterable[Hashable], revision: int) -> None:
        """Gives a later revision to objects that exist."""
        for key in keys:
            (self._changed.get(key) or self._existing[key]).revision = revision
        self._catch_ups = {}

    def latest_update(self, key: Hashable) -> bytes:
        """Returns the newest update for an object, or b"" if there is no such object."""
        entry = self._changed.get(key) or self._existing.get(key)
        return b"" if entry is None or entry.is_removal else entry.update

    def previews(self, scope: str, sent_count: int) -> tuple[list[bytes], int]:
        """Returns the updates of the unsealed changes in a scope, without the first `sent_count` changes.

        The second result is the number of all changes in the scope, to pass as `sent_count` in the next call.
        """
        keys = self._previews.get(scope, ())
        return [self._changed[key].update for key in dict.fromkeys(keys[sent_count:])], len(keys)

    def record_list(self, revision: int) -> None:
        """Records an informer's LIST at a revision.

        A LIST does not show what was deleted before it, so the table cannot tell what to delete for an agent
        whose state is older than that.
        """
        self._removals_seen_after = max(self._removals_seen_after, revision)

    def seal(self, revision: int, drain_version: int) -> None:
        """Closes the changes so far into a chunk. The arguments become fields of the new `TablePosition`.

        The changes must include everything up to the store's `revision`.
        """
        # For each changed object: its previous entry, if any, and its new entry.
        changes: list[tuple[SharedEntry | None, SharedEntry]] = []
        for key, entry in self._changed.items():
            changes.append((self._existing.pop(key, None), entry))
            self._removed.pop(key, None)
            if entry.is_removal:
                self._removed[key] = entry
            else:
                self._existing[key] = entry
        while len(self._removed) > REMOVALS_MAX:
            _, oldest = self._removed.popitem(last=False)
            self._removals_kept_after = max(self._removals_kept_after, oldest.revision)
        self._changed = {}
        self._previews = {}
        self._catch_ups = {}
        self.unsealed_count = 0
        self.position = TablePosition(
            self.position.number + 1, max(revision, self.position.revision), self._digest, drain_version
        )
        self._recent.append(Chunk(self.position, changes))
        if self._full_chunk is not None and self._chunks_since(self._full_chunk.position) is None:
            self._full_chunk = None

    def bookmark(self, *, has_previews: bool) -> bytes:
        """Encodes the current position: the hash of the cluster's id, the revision, and the digest.

        `has_previews` says that the agent has been sent changes that are not sealed yet. The digest is then
        left out, because it describes the objects without those changes.
        """
        digest = b"" if has_previews else self.position.digest.to_bytes(_DIGEST_BYTES)
        return _hash(self.cluster.encode()) + self.position.revision.to_bytes(_REVISION_BYTES) + digest

    def initial_chunks(self, bookmark: bytes) -> InitialChunks:
        """Returns the chunks that bring a new session's agent up to date. `bookmark` may be any bytes."""
        cluster = bookmark[:_DIGEST_BYTES]
        rest = bookmark[_DIGEST_BYTES:]
        revision = int.from_bytes(rest[:_REVISION_BYTES])
        digest = rest[_REVISION_BYTES:]
        if digest == self.position.digest.to_bytes(_DIGEST_BYTES):
            # The agent lacks at most the objects with the revision ALWAYS_NEW.
            return InitialChunks([self._newer_than(ALWAYS_NEW - 1)], is_resumed=True)
        is_comparable = self.cluster and cluster == _hash(self.cluster.encode())
        oldest = max(self._removals_seen_after, self._removals_kept_after)
        if is_comparable and len(rest) >= _REVISION_BYTES and oldest <= revision <= self.position.revision:
            return InitialChunks([self._newer_than(revision)], is_resumed=True)
        if self._full_chunk is None:
            self._full_chunk = Chunk(self.position, [(None, entry) for entry in self._existing.values()])
        return InitialChunks(
            [self._full_chunk, *(self._chunks_since(self._full_chunk.position) or ())], is_resumed=False
        )

    def chunks_after(self, position: TablePosition) -> list[Chunk] | None:
        """Returns the chunks from an earlier position to the current one.

        Returns None if the table has dropped a removal that an agent at that position may lack. The caller
        then ends the session, and the agent has to start a new one.
        """
        if (chunks := self._chunks_since(position)) is not None:
            return chunks
        return (
            [self._newer_than(position.revision)] if position.revision >= self._removals_kept_after else None
        )

    def _chunks_since(self, position: TablePosition) -> list[Chunk] | None:
        """Returns the chunks that were sealed after a position, or None if they are not all kept."""
        behind = self.position.number - position.number
        return [self._recent[at] for at in range(-behind, 0)] if behind <= len(self._recent) else None

    def _newer_than(self, revision: int) -> Chunk:
        """Returns one chunk with all objects and removals that are newer than a store revision."""
        if revision not in self._catch_ups:
            if len(self._catch_ups) >= _CATCH_UPS_MAX:
                del self._catch_ups[next(iter(self._catch_ups))]
            entries = (*self._removed.values(), *self._existing.values())
            newer = [(None, entry) for entry in entries if entry.revision > revision]
            self._catch_ups[revision] = Chunk(self.position, newer)
        return self._catch_ups[revision]
