"""The members of the store's Raft group, and the rules for adding, removing, promoting and updating them.

Raft's `Configuration` has only the ids of the voters and the learners. Their names and addresses are encoded
in its opaque field `context`. The `plan_*` functions check a requested change and compute the new
configuration, without I/O.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import lru_cache

from orchestra.base.errors import OrchestraError
from orchestra.pb import raft_v1_pb2 as pb
from orchestra.store.raft.model import Configuration

LEARNERS_MAX = 1
_PORT_DIGITS_MAX = 5


@dataclass(frozen=True, slots=True)
class MemberInfo:
    """One member of the Raft group, and so one master."""

    id: int
    # May be empty until the member has started.
    name: str
    # The HOST:PORT addresses at which the other members reach it.
    peer_addresses: Sequence[str] = ()
    # The address at which it serves Orchestra's API to clients, and that of its optional etcd-compatible API
    # ("" if it has none). It publishes both when it starts.
    api_address: str = ""
    etcd_address: str = ""
    # Whether it has ever run. If so, it must never start with an empty disk: it would forget its Raft votes.
    started: bool = False
    # Normally exactly one of these is True. `decode_membership` can set both for a learner whose promotion to
    # voter is in the log, but not yet committed.
    is_learner: bool = False
    is_voter: bool = True


Membership = tuple[MemberInfo, ...]


@dataclass(frozen=True, slots=True)
class MembershipChange:
    """The ids and the context of the configuration that the leader is to propose to Raft."""

    voters: frozenset[int]
    learners: frozenset[int]
    context: bytes


class MembershipRefused(OrchestraError):
    """The base class of the errors with which a change of the members or of the leader is refused."""


class MemberNotFound(MembershipRefused):
    """No member has this id."""


class MemberExists(MembershipRefused):
    """A member has this id or name already."""


class PeerAddressExists(MembershipRefused):
    """Another member has this peer address."""


class NotALearner(MembershipRefused):
    """Only a learner can be promoted."""


class LearnerNotReady(MembershipRefused):
    """The learner is too far behind the leader's log."""


class TooManyLearners(MembershipRefused):
    """There are LEARNERS_MAX learners already."""


class UnhealthyCluster(MembershipRefused):
    """After the change no majority of voters would be active."""


class ChangeUnderWay(MembershipRefused):
    """An earlier membership change is still in progress."""


class InvalidMember(MembershipRefused):
    """An address is not valid."""


class CannotLead(MembershipRefused):
    """The member that is to become the leader is unknown, is not a voter, or has a log that is far behind."""


# The errors by class name. The leader sends these names to other members, so they must not change.
REFUSALS: Mapping[str, type[MembershipRefused]] = {
    kind.__name__: kind
    for kind in (
        MemberNotFound,
        MemberExists,
        PeerAddressExists,
        NotALearner,
        LearnerNotReady,
        TooManyLearners,
        UnhealthyCluster,
        ChangeUnderWay,
        InvalidMember,
        CannotLead,
    )
}


# Encoding.


def encode_member(member: MemberInfo) -> pb.MemberInfo:
    return pb.MemberInfo(
        id=member.id,
        name=member.name,
        peer_addresses=member.peer_addresses,
        api_address=member.api_address,
        etcd_address=member.etcd_address,
        started=member.started,
    )


def decode_member(encoded: pb.MemberInfo, *, is_learner: bool = False, is_voter: bool = True) -> MemberInfo:
    return MemberInfo(
        id=encoded.id,
        name=encoded.name,
        peer_addresses=tuple(encoded.peer_addresses),
        api_address=encoded.api_address,
        etcd_address=encoded.etcd_address,
        started=encoded.started,
        is_learner=is_learner,
        is_voter=is_voter,
    )


def encode_membership(members: Iterable[MemberInfo]) -> bytes:
    """Encodes members as the context of a configuration. Equal members give equal bytes."""
    ordered = sorted(members, key=lambda member: member.id)
    return pb.Membership(members=map(encode_member, ordered)).SerializeToString(deterministic=True)


@lru_cache(8)
def decode_membership(configuration: Configuration, *, committed: Configuration | None = None) -> Membership:
    """Returns all members of a configuration, ordered by id.

    A member that is missing from the context has only its id. `committed` is the newest committed
    configuration. If it is given, a member that was promoted since then still counts as a learner, because
    the promotion may be lost if the leader dies.
    """
    learners = configuration.learners
    if committed is not None:
        # A promotion counts only once the end of its joint consensus is committed.
        committed_voters = committed.outgoing or committed.voters
        learners |= configuration.all_voters - committed_voters
    infos = {member.id: member for member in pb.Membership.FromString(configuration.context).members}
    return tuple(
        decode_member(
            infos.get(id_, pb.MemberInfo(id=id_)),
            is_learner=id_ in learners,
            is_voter=id_ in configuration.all_voters,
        )
        for id_ in sorted(configuration.all_members)
    )


def addresses_of_peers(configuration: Configuration, own_id: int) -> dict[int, Sequence[str]]:
    """Returns the peer addresses of all members except `own_id`, by member id."""
    members = pb.Membership.FromString(configuration.context).members
    return {member.id: tuple(member.peer_addresses) for member in members if member.id != own_id}


# The `plan_*` functions. Their argument `active` has the ids of the leader and of those followers that have
# responded recently and whose disks accept writes.


def plan_add(
    configuration: Configuration, member: MemberInfo, *, learner: bool, active: Collection[int]
) -> MembershipChange:
    """Adds a member. Adding the same one again changes nothing, and is not refused.

    Raises: MemberExists, PeerAddressExists, TooManyLearners, UnhealthyCluster, ChangeUnderWay, InvalidMember.
    """
    members = decode_membership(configuration)
    if found := _find(members, member.id):
        if found.peer_addresses == tuple(member.peer_addresses) and found.name == member.name:
            return _no_change(configuration)
        raise MemberExists(f"member {member.id:016x} exists already")
    _check_no_change_in_progress(configuration)
    _check_addresses(members, member)
    if member.name and any(other.name == member.name for other in members):
        raise MemberExists(f"a member named {member.name!r} exists already: remove it first")
    voters = configuration.voters
    learners = configuration.learners
    if learner:
        if len(learners) >= LEARNERS_MAX:
            raise TooManyLearners(
                f"{_describe(members, min(learners))} is still a learner: promote or remove it first"
            )
        learners |= {member.id}
    else:
        voters |= {member.id}
        _check_majority_active(
            voters, active, "a new member is not running yet: add it as a learner, and promote it later"
        )
    return MembershipChange(voters, learners, encode_membership((*members, member)))


def plan_remove(configuration: Configuration, member: int, *, active: Collection[int]) -> MembershipChange:
    """Removes a member. Raises: MemberNotFound, UnhealthyCluster, ChangeUnderWay."""
    members = decode_membership(configuration)
    if not _find(members, member):
        raise _not_found(member)
    _check_no_change_in_progress(configuration)
    voters = configuration.voters - {member}
    if not voters:
        raise UnhealthyCluster("the only voting member cannot be removed")
    if member in configuration.voters:
        _check_majority_active(voters, active, "start the others, or remove one that is lost")
    rest = (other for other in members if other.id != member)
    return MembershipChange(voters, configuration.learners - {member}, encode_membership(rest))


def plan_promote(
    configuration: Configuration, member: int, *, caught_up: bool, active: Collection[int]
) -> MembershipChange:
    """Makes a learner a voter.

    Raises: MemberNotFound, NotALearner, LearnerNotReady, UnhealthyCluster, ChangeUnderWay.
    """
    members = decode_membership(configuration)
    if not _find(members, member):
        raise _not_found(member)
    if member not in configuration.learners:
        raise NotALearner(f"{_describe(members, member)} is a voting member already")
    _check_no_change_in_progress(configuration)
    if not caught_up:
        raise LearnerNotReady(
            f"{_describe(members, member)} lacks too much of the log: check that it runs, and try again"
        )
    voters = configuration.voters | {member}
    _check_majority_active(voters, active, "start the others first")
    return MembershipChange(voters, configuration.learners - {member}, configuration.context)


def plan_update(configuration: Configuration, member: MemberInfo) -> MembershipChange:
    """Replaces a member's name and addresses.

    Raises: MemberNotFound, MemberExists, PeerAddressExists, ChangeUnderWay, InvalidMember.
    """
    members = decode_membership(configuration)
    found = _find(members, member.id)
    if not found:
        raise _not_found(member.id)
    if member.name and any(other.name == member.name and other.id != member.id for other in members):
        raise MemberExists(f"another member is named {member.name!r}")
    _check_addresses(members, member)
    updated = replace(member, is_learner=found.is_learner, is_voter=found.is_voter)
    if encode_member(updated) == encode_member(found):
        return _no_change(configuration)
    _check_no_change_in_progress(configuration)
    others = (other for other in members if other.id != member.id)
    return MembershipChange(
        configuration.voters, configuration.learners, encode_membership((*others, updated))
    )


def has_effect(configuration: Configuration, change: MembershipChange) -> bool:
    """Returns whether the planned change would alter the configuration."""
    return change != _no_change(configuration)


def _no_change(configuration: Configuration) -> MembershipChange:
    return MembershipChange(configuration.voters, configuration.learners, configuration.context)


def _find(members: Membership, id_: int) -> MemberInfo | None:
    return next((member for member in members if member.id == id_), None)


def _describe(members: Membership, id_: int) -> str:
    found = _find(members, id_)
    return f"member {found.name!r} ({id_:016x})" if found and found.name else f"member {id_:016x}"


def _not_found(member: int) -> MemberNotFound:
    return MemberNotFound(f"there is no member {member:016x}")


def _check_no_change_in_progress(configuration: Configuration) -> None:
    if configuration.is_joint:
        raise ChangeUnderWay("another membership change is in progress: try again in a moment")


def _check_addresses(members: Membership, member: MemberInfo) -> None:
    for address in member.peer_addresses:
        host, colon, port = address.rpartition(":")
        # `int` raises ValueError for digits such as "²", and for very long numbers. Uncaught, that would
        # crash the Raft leader.
        is_number = port.isascii() and port.isdigit() and len(port) <= _PORT_DIGITS_MAX
        if not (host and colon and is_number and 0 < int(port) < 65536):
            raise InvalidMember(f"peer address {address!r} is not of the form host:port")
    for other in members:
        if other.id != member.id and set(other.peer_addresses) & set(member.peer_addresses):
            raise PeerAddressExists(f"{_describe(members, other.id)} has that peer address already")


def _check_majority_active(voters: frozenset[int], active: Collection[int], remedy: str) -> None:
    """Raises UnhealthyCluster unless a majority of the future `voters` is active."""
    running = len(voters.intersection(active))
    needed = len(voters) // 2 + 1
    if running < needed:
        raise UnhealthyCluster(
            f"only {running} of {len(voters)} voting members would be running afterwards, and {needed} are "
            f"needed: {remedy}"
        )
