"""The identity of a new member, and the first configuration of its cluster."""

import secrets
from collections.abc import Callable, Mapping, Sequence
from hashlib import blake2b

from orchestra.base.errors import OrchestraError
from orchestra.base.records import dataclass
from orchestra.pb import raft_v1_pb2 as pb
from orchestra.store.raft.model import Configuration

RandomBytes = Callable[[int], bytes]


@dataclass(frozen=True, slots=True)
class Bootstrap:
    """What a new data directory is initialised with."""

    # The cluster's id, as 32 hexadecimal digits.
    cluster_id: str
    member_id: int
    name: str
    # The configuration that holds before the first log entry.
    configuration: Configuration


def single_member(
    name: str, peer_addresses: Sequence[str] = (), random_bytes: RandomBytes = secrets.token_bytes
) -> Bootstrap:
    """A new cluster of one."""
    cluster_id = random_bytes(16).hex()
    member_id = int.from_bytes(random_bytes(8)) or 1
    return Bootstrap(cluster_id, member_id, name, _configuration([(member_id, name, sorted(peer_addresses))]))


def several_members(members: Mapping[str, Sequence[str]], name: str, token: str = "") -> Bootstrap:
    """A new cluster of several members, each of which calls this with the same list.

    Ids are hashes of the list, so that all members compute the same. members: peer addresses by name. token:
    gives another cluster of the same members other ids. Raises: OrchestraError if the list is not valid.
    """
    if name not in members:
        raise OrchestraError(
            f"member {name!r} is not in the initial cluster ({', '.join(sorted(members))}); "
            "use a name from that list, or add it to the list of every member"
        )
    listed = sorted((each, sorted(addresses)) for each, addresses in members.items())
    known: dict[str, str] = {}
    for each, addresses in listed:
        for address in addresses:
            if known.setdefault(address, each) != each:
                raise OrchestraError(
                    f"the initial cluster has {address} twice, for {known[address]!r} and {each!r}; "
                    "give each member its own address"
                )
    cluster = _digest(16, [token, *(part for each, addresses in listed for part in (each, *addresses, ""))])
    ids = {
        each: int.from_bytes(_digest(8, [cluster.hex(), each, *addresses])) or 1 for each, addresses in listed
    }
    configuration = _configuration([(ids[each], each, addresses) for each, addresses in listed])
    return Bootstrap(cluster.hex(), ids[name], name, configuration)


def _digest(size: int, parts: Sequence[str]) -> bytes:
    digest = blake2b(digest_size=size)
    for part in parts:
        data = part.encode()
        digest.update(len(data).to_bytes(4))
        digest.update(data)
    return digest.digest()


def _configuration(members: Sequence[tuple[int, str, Sequence[str]]]) -> Configuration:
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
