"""The objects that every agent is sent, and which of them an agent lacks.

A change costs the same with any number of agents: it is noted once, in place of an earlier one of the same
object. `seal` makes one chunk of the changes so far, and an agent's position is the mark of its last chunk.

An agent brings that position to its next session as a bookmark, which any master can read. It has a revision
of the store, from which a master finds the newer objects and removals. It also has a digest of all objects,
for a master that has not followed the store since that revision.
"""

from collections import OrderedDict, deque
from collections.abc import Hashable
from hashlib import blake2b
from typing import Final, NamedTuple

from orchestra.control.agents.delivery.shared_chunks import Chunk, Entry, Mark

# The revision of an object whose changes have none. Each new session gets such an object.
ALWAYS: Final = 1 << 62
# The scope of an object that precedes the pods of all namespaces.
ALL_PODS: Final = ""
REMOVALS_MAX: Final = 8192
# An agent that is further behind gets the newest state of each changed object, without patches.
CHUNKS_MAX: Final = 4
_CATCH_UPS_MAX: Final = 8
_DIGEST_BYTES: Final = 16
_REVISION_BYTES: Final = 8


class Start(NamedTuple):
    """The first chunks of a session. With `is_resumed` they lack what the agent already has."""

    chunks: list[Chunk]
    is_resumed: bool


def _hash(data: bytes) -> bytes:
    return blake2b(data, digest_size=_DIGEST_BYTES).digest()


class SharedTable:
    """Holds the encoded order of each shared object.

    Bound: two entries for each object, REMOVALS_MAX removals, and CHUNKS_MAX chunks of changes.
    """

    def __init__(self) -> None:
        self.mark = Mark(0, 0, 0, 0)
        # The id of the store's cluster, within which revisions can be compared. Empty if it has none.
        self.cluster = ""
        # How many changes there have been since the last seal.
        self.unsealed = 0
        self._changed: dict[Hashable, Entry] = {}
        # By scope: the key of each unsealed change that precedes its pods.
        self._previews: dict[str, list[Hashable]] = {}
        self._live: dict[Hashable, Entry] = {}
        self._removed: OrderedDict[Hashable, Entry] = OrderedDict()
        # The XOR of the hashes of all objects, sealed or not.
        self._digest = 0
        # Every removal after this revision is remembered.
        self._remembers_after = 0
        # Every removal after this revision was seen.
        self._follows_after = 0
        self._recent: deque[Chunk] = deque(maxlen=CHUNKS_MAX)
        self._whole: Chunk | None = None
        self._catch_ups: dict[int, Chunk] = {}

    def put(self, key: Hashable, entry: Entry, precedes: str | None = None) -> bool:
        """Notes an object or its removal, and returns whether that is a change.

        `precedes` is the namespace whose pods must not reach their nodes before this change, or ALL_PODS.
        """
        old = self._changed.get(key) or self._live.get(key)
        if entry.is_removal if old is None else old.order == entry.order:
            return False
        if not entry.is_removal and entry.revision != ALWAYS:
            entry.digest = int.from_bytes(_hash(entry.order))
        self._digest ^= entry.digest ^ (old.digest if old is not None else 0)
        self._changed[key] = entry
        self.unsealed += 1
        if precedes is not None:
            self._previews.setdefault(precedes, []).append(key)
        return True

    def order(self, key: Hashable) -> bytes:
        """Returns the newest order for an object, which is empty if there is no such object."""
        entry = self._changed.get(key) or self._live.get(key)
        return b"" if entry is None or entry.is_removal else entry.order

    def previews(self, scope: str, sent: int) -> tuple[list[bytes], int]:
        """Returns the orders for the unsealed changes that precede a scope's pods, and the count of these.

        It leaves out the first `sent` changes.
        """
        keys = self._previews.get(scope, ())
        return [self._changed[key].order for key in dict.fromkeys(keys[sent:])], len(keys)

    def listed_at(self, revision: int) -> None:
        """Notes that objects may have come and gone unseen up to a revision."""
        self._follows_after = max(self._follows_after, revision)

    def seal(self, revision: int, version: int) -> None:
        """Makes a chunk of the changes so far, which include all up to a revision. `version` is Drains'."""
        changes: list[tuple[Entry | None, Entry]] = []
        for key, entry in self._changed.items():
            changes.append((self._live.pop(key, None), entry))
            self._removed.pop(key, None)
            (self._removed if entry.is_removal else self._live)[key] = entry
        while len(self._removed) > REMOVALS_MAX:
            self._remembers_after = max(self._remembers_after, self._removed.popitem(last=False)[1].revision)
        self._changed = {}
        self._previews = {}
        self._catch_ups = {}
        self.unsealed = 0
        self.mark = Mark(self.mark.number + 1, max(revision, self.mark.revision), self._digest, version)
        self._recent.append(Chunk(self.mark, changes))
        if self._whole is not None and self._following(self._whole.mark) is None:
            self._whole = None

    def bookmark(self, *, has_previews: bool) -> bytes:
        """Encodes the mark for an agent. The digest does not describe an agent that has previews."""
        digest = b"" if has_previews else self.mark.digest.to_bytes(_DIGEST_BYTES)
        return _hash(self.cluster.encode()) + self.mark.revision.to_bytes(_REVISION_BYTES) + digest

    def start(self, bookmark: bytes) -> Start:
        """Returns what brings the agent of a new session to `mark`. It may bring any bytes as a bookmark."""
        cluster = bookmark[:_DIGEST_BYTES]
        rest = bookmark[_DIGEST_BYTES:]
        revision = int.from_bytes(rest[:_REVISION_BYTES])
        digest = rest[_REVISION_BYTES:]
        if digest == self.mark.digest.to_bytes(_DIGEST_BYTES):
            return Start([self._newer_than(ALWAYS - 1)], True)
        is_comparable = self.cluster and cluster == _hash(self.cluster.encode())
        oldest = max(self._follows_after, self._remembers_after)
        if is_comparable and len(rest) >= _REVISION_BYTES and oldest <= revision <= self.mark.revision:
            return Start([self._newer_than(revision)], True)
        if self._whole is None:
            self._whole = Chunk(self.mark, [(None, entry) for entry in self._live.values()])
        return Start([self._whole, *(self._following(self._whole.mark) or ())], False)

    def after(self, mark: Mark) -> list[Chunk] | None:
        """Returns what brings an agent from an earlier mark to `mark`, or None if removals are forgotten."""
        if (chunks := self._following(mark)) is not None:
            return chunks
        return [self._newer_than(mark.revision)] if mark.revision >= self._remembers_after else None

    def _following(self, mark: Mark) -> list[Chunk] | None:
        behind = self.mark.number - mark.number
        return [self._recent[at] for at in range(-behind, 0)] if behind <= len(self._recent) else None

    def _newer_than(self, revision: int) -> Chunk:
        if revision not in self._catch_ups:
            if len(self._catch_ups) >= _CATCH_UPS_MAX:
                del self._catch_ups[next(iter(self._catch_ups))]
            entries = (*self._removed.values(), *self._live.values())
            newer = [(None, entry) for entry in entries if entry.revision > revision]
            self._catch_ups[revision] = Chunk(self.mark, newer)
        return self._catch_ups[revision]
