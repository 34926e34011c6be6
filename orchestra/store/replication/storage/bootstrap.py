"""Computes the ids and the initial membership for a new cluster, like etcd's `--initial-cluster`.

This module is used at a master's first start, and when a backup is restored. The result is written to the
member's new data directory.
"""

import secrets
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from hashlib import blake2b

from orchestra.base.errors import OrchestraError
from orchestra.pb import raft_v1_pb2 as pb
from orchestra.store.raft.model import Configuration

# Returns the given number of random bytes.
RandomBytes = Callable[[int], bytes]


@dataclass(frozen=True, slots=True)
class Bootstrap:
    """The values that a new data directory is initialized with."""

    # The cluster's id, as 32 hexadecimal digits.
    cluster_id: str
    # The id and the name of the member that owns the data directory.
    member_id: int
    name: str
    # Raft's set of members before the first log entry.
    configuration: Configuration


def single_member(
    name: str, peer_addresses: Sequence[str] = (), random_bytes: RandomBytes = secrets.token_bytes
) -> Bootstrap:
    """Returns the Bootstrap for a new cluster of one member, with random ids."""
    cluster_id = random_bytes(16).hex()
    # The id 0 is reserved for "no member".
    member_id = int.from_bytes(random_bytes(8)) or 1
    return Bootstrap(cluster_id, member_id, name, _configuration([(member_id, name, sorted(peer_addresses))]))


def several_members(members: Mapping[str, Sequence[str]], name: str, token: str = "") -> Bootstrap:
    """Returns the Bootstrap for member `name` of a new cluster.

    `members` maps each name to its peer addresses. `token` is like etcd's `--initial-cluster-token`: it gives
    different ids to clusters with the same members. Every member must pass the same `members` and `token`,
    because the ids are hashes of them.

    Raises: OrchestraError if `name` is not in `members`, or two members share an address.
    """
    if name not in members:
        raise OrchestraError(
            f"member {name!r} is not in the initial cluster ({', '.join(sorted(members))}); "
            "use a name from that list, or add it to the list of every member"
        )
    sorted_members = sorted((member, sorted(addresses)) for member, addresses in members.items())
    owners: dict[str, str] = {}
    hashed_parts = [token]
    for member, addresses in sorted_members:
        for address in addresses:
            if owners.setdefault(address, member) != member:
                raise OrchestraError(
                    f"the initial cluster has {address} twice, for {owners[address]!r} and {member!r}; "
                    "give each member its own address"
                )
        # The empty string separates one member from the next.
        hashed_parts += [member, *addresses, ""]
    cluster_id = _digest(hashed_parts, size_bytes=16).hex()
    ids = {
        member: int.from_bytes(_digest([cluster_id, member, *addresses], size_bytes=8)) or 1
        for member, addresses in sorted_members
    }
    configuration = _configuration([(ids[member], member, addresses) for member, addresses in sorted_members])
    return Bootstrap(cluster_id, ids[name], name, configuration)


def _digest(parts: Sequence[str], *, size_bytes: int) -> bytes:
    digest = blake2b(digest_size=size_bytes)
    for part in parts:
        data = part.encode()
        digest.update(len(data).to_bytes(4))
        digest.update(data)
    return digest.digest()


def _configuration(members: Sequence[tuple[int, str, Sequence[str]]]) -> Configuration:
    """Returns a configuration in which all members vote. Each is given by its id, name and peer addresses."""
    membership = pb.Membership(
        members=[
            pb.MemberInfo(id=member_id, name=name, peer_addresses=addresses)
            for member_id, name, addresses in sorted(members)
        ]
    )
    return Configuration(
        voters=frozenset(member_id for member_id, _, _ in members),
        context=membership.SerializeToString(deterministic=True),
    )
