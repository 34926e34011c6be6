"""Carries out the calls of the gRPC service Sites, on the leader. `sites_v1.proto` documents them."""

import asyncio
from ipaddress import IPv4Network
from typing import Final

from orchestra.aio.rpc.arrival import Arrival
from orchestra.aio.time_slicing import yield_if_due
from orchestra.apiserver.authors import EXEMPT, writing_as
from orchestra.base.errors import AlreadyExists, BadRequest, DeadlineExceeded, NotFound, PreconditionFailed
from orchestra.control.agents.requests.usage import UsageQueries
from orchestra.features.mesh.control import findings, members, placement, switching
from orchestra.features.mesh.control.assigner import SiteAssigner
from orchestra.features.mesh.control.manager import MeshManager
from orchestra.objects.kinds import SERVICE_CIDR
from orchestra.objects.names import dns_subdomain, label_value
from orchestra.objects.network import sites
from orchestra.objects.network.ranges import ENCRYPTION, KUBERNETES
from orchestra.pb import PARSE_ERRORS
from orchestra.pb import mesh_v1_pb2 as mesh
from orchestra.pb import sites_v1_pb2 as pb

_INVITATION_SECONDS: Final = 86400
_INVITATION_SECONDS_MAX: Final = 30 * 86400
# How long an invitation waits for the keys of the connected members, and how often it looks for them.
KEYS_WAIT_SECONDS: Final = 20.0
_KEYS_POLL_SECONDS: Final = 0.1
_TEXT_CHARS_MAX: Final = 400


async def _current_mesh(assigner: SiteAssigner) -> pb.StoredMesh:
    """Waits until the caches are current, and returns the stored mesh, which is empty if there is none."""
    await assigner.load()
    for informer in (assigner.nodes, assigner.cidrs):
        await informer.wait_revision(assigner.objects.store.revision)
    return pb.StoredMesh() if assigner.mesh is None else assigner.mesh.stored


def _checked_state(encoded: bytes) -> mesh.NodeState | None:
    """Decodes an agent's report, and makes its texts short and printable. Returns None if it is invalid."""

    def checked(text: str) -> str:
        text = text[:_TEXT_CHARS_MAX]
        return text if text.isprintable() else "".join(each if each.isprintable() else " " for each in text)

    try:
        state = mesh.NodeState.FromString(encoded)
    except PARSE_ERRORS:
        return None
    del state.paths[sites.MESH_MEMBERS_MAX :]
    state.error = checked(state.error)
    for path in state.paths:
        path.member = checked(path.member)
        path.endpoint = checked(path.endpoint)
        path.relay = checked(path.relay)
        path.problem = checked(path.problem)
    return state


async def status(assigner: SiteAssigner, queries: UsageQueries) -> pb.MeshStatus:
    """Returns the members with the state that their agents report, and the problems."""
    stored = await _current_mesh(assigner)

    async def status_of(entry: pb.StoredMember) -> pb.MemberStatus:
        found = pb.MemberStatus(member=entry.member, presence=pb.MemberStatus.DISCONNECTED)
        session = assigner.sessions.get(entry.member.name)
        if entry.is_invited:
            found.presence = pb.MemberStatus.INVITED
            found.expires_seconds = entry.expires_seconds
        elif session is not None and not session.outbox.closed:
            report = await queries.ask_mesh(session)
            await yield_if_due()
            state = None if report is None else _checked_state(report.mesh)
            found.presence = pb.MemberStatus.SILENT if state is None else pb.MemberStatus.ANSWERED
            if state is not None:
                found.state.CopyFrom(state)
        return found

    answer = pb.MeshStatus(
        encryption=assigner.encryption,
        cidr=stored.cidr,
        sites=assigner.index.sizes,
        members=await asyncio.gather(*map(status_of, stored.members)),
    )
    locations = {each.member.name: placement.Location.decode(each.uplink) for each in stored.members}
    answer.findings.extend(findings.mesh_findings(answer, locations, await assigner.masters()))
    if assigner.nodes_need_mesh():
        real = switching.real_nodes(assigner.nodes.list())
        outside = [each for each in real if each.metadata.name not in locations]
        answer.findings.extend(findings.outsider_findings(outside, len(locations)))
    if assigner.mesh is not None and assigner.mesh.error:
        answer.findings.add(
            reason="NotUpdated",
            message=f"the masters cannot update the mesh: {assigner.mesh.error}",
            advice="see the log of the leading master",
            is_failure=True,
        )
    return answer


async def set_encryption(
    assigner: SiteAssigner, request: pb.SetEncryptionRequest
) -> pb.SetEncryptionResponse:
    """Changes the setting, unless that would cut off nodes. Raises: ApiError."""
    try:
        wanted = sites.parse_encryption(request.encryption)
    except ValueError as problem:
        raise BadRequest(f"the encryption {problem}") from None
    stored = await _current_mesh(assigner)
    previous = assigner.encryption
    if wanted != previous:
        if why := switching.refusal(wanted, assigner.nodes.list(), stored, is_forced=request.force):
            raise PreconditionFailed(why)
        if wanted != sites.OFF:
            # This comes first, so that the agents know all sites when they begin to encrypt.
            await assigner.add_missing_labels()
        with writing_as(EXEMPT):
            await assigner.objects.mutate(
                SERVICE_CIDR,
                "",
                KUBERNETES,
                lambda live: live.metadata.annotations.update({ENCRYPTION: wanted}),
            )
        await _current_mesh(assigner)
        if assigner.mesh is not None:
            await assigner.mesh.change()
    return pb.SetEncryptionResponse(previous=previous)


async def rotate_keys(assigner: SiteAssigner) -> pb.RotateKeysResponse:
    """Raises the generation of the keys. Raises: ApiError."""
    if not (await _current_mesh(assigner)).cidr:
        raise PreconditionFailed("this cluster has no mesh, and so no keys: see `orchestra mesh status`")

    def raise_generation(draft: pb.StoredMesh, facts: members.Facts) -> None:
        draft.key_generation += 1

    manager = assigner.started_mesh()
    await manager.change(raise_generation)
    names = [each.member.name for each in manager.stored.members]
    disconnected = [name for name in names if assigner.sessions.get(name) is None]
    return pb.RotateKeysResponse(connected=len(names) - len(disconnected), disconnected=disconnected)


def _checked_invitation(request: pb.InviteRequest) -> tuple[placement.Location, mesh.Keys]:
    """Returns the evidence about an invited machine, and its keys. Raises: BadRequest."""
    if problem := dns_subdomain(request.name):
        raise BadRequest(f'the name "{request.name[:64]}" is not valid: {problem}')
    if problem := label_value(request.site):
        raise BadRequest(f'the site "{request.site[:64]}" is not valid: {problem}')
    if not 0 <= request.ttl_seconds <= _INVITATION_SECONDS_MAX:
        raise BadRequest("an invitation is valid for at most 30 days")
    seen = placement.observe(request.uplink, Arrival(), masters=(), mesh=None)
    if not seen.interface:
        raise BadRequest("the invitation needs the machine's address with its prefix, such as 10.0.0.5/24")
    if request.uplink.public_address and not seen.endpoint:
        raise BadRequest(f"the public address must be {sites.ENDPOINT_SYNTAX}")
    keys = members.parse_keys(request.uplink.mesh_keys)
    if keys is None:
        raise BadRequest("the invitation needs the machine's two WireGuard public keys")
    return seen, keys


async def invite(assigner: SiteAssigner, request: pb.InviteRequest) -> mesh.Mesh:
    """Adds a machine to the mesh, and returns the mesh once it has the others' keys. Raises: ApiError."""
    name = request.name
    seen, keys = _checked_invitation(request)
    stored = await _current_mesh(assigner)
    if assigner.encryption == sites.OFF:
        raise PreconditionFailed("this cluster's encryption is off: run `orchestra mesh encrypt sites` first")
    why = "" if stored.cidr else switching.why_no_mesh(assigner.nodes.list())
    if why:
        raise PreconditionFailed(why)

    def add(draft: pb.StoredMesh, facts: members.Facts) -> None:
        if owner := members.other_owner(keys, name, members.key_owners(draft)):
            raise AlreadyExists(f'the member "{owner}" has these keys: was its data directory copied?')
        entry = next((each for each in draft.members if each.member.name == name), None)
        if entry is None:
            if len(draft.members) >= sites.MESH_MEMBERS_MAX:
                raise PreconditionFailed(f"the mesh has {sites.MESH_MEMBERS_MAX} members, which is the limit")
            taken = {each.member.address for each in draft.members}
            address = members.free_address(name, IPv4Network(draft.cidr), taken)
            entry = draft.members.add(member=mesh.Member(name=name, address=address), is_invited=True)
        if entry.is_invited:
            known_site, _ = facts.nodes.get(name, (entry.member.site, seen))
            site = request.site or known_site or _site_of_invited(assigner, draft, name, seen)
            members.describe(entry, site, seen._replace(site=site))
            entry.expires_seconds = facts.now_seconds + (request.ttl_seconds or _INVITATION_SECONDS)
        entry.member.keys.CopyFrom(keys)

    manager = assigner.started_mesh()
    await manager.change(add, starts_mesh=True)
    return await _mesh_with_keys(assigner, manager, name)


def _site_of_invited(
    assigner: SiteAssigner, stored: pb.StoredMesh, name: str, seen: placement.Location
) -> str:
    """Returns the site of a node or of another invited machine on the same LAN, or else a new site."""
    for entry in stored.members:
        if entry.is_invited and placement.is_same_lan(seen, placement.Location.decode(entry.uplink)):
            return entry.member.site
    return assigner.choose(name, seen, Arrival()).site


async def _mesh_with_keys(assigner: SiteAssigner, manager: MeshManager, invited: str) -> mesh.Mesh:
    """Waits until the members whose agents are connected have reported their keys, and returns the mesh."""
    deadline = asyncio.get_running_loop().time() + KEYS_WAIT_SECONDS
    while True:
        message = manager.message
        if message is None or manager.entry(invited) is None:
            raise PreconditionFailed(f'the invitation of "{invited}" was revoked meanwhile')
        others = [each for each in message.members if each.name != invited]
        waiting = [
            each.name for each in others if not each.HasField("keys") and assigner.sessions.get(each.name)
        ]
        has_peer = any(each.HasField("keys") for each in others)
        # After a change of the leader, the agents need a moment to connect.
        if has_peer and not waiting:
            return message
        if asyncio.get_running_loop().time() >= deadline:
            break
        await asyncio.sleep(_KEYS_POLL_SECONDS)
    if has_peer:
        # A node that cannot run WireGuard must not keep others from joining.
        return message
    if waiting:
        raise DeadlineExceeded(f"{findings.some(waiting)} reported no key: see `orchestra mesh status`")
    raise PreconditionFailed(
        f'no node is connected through which "{invited}" could reach the masters: run an agent on a '
        "master's machine, and invite the machine again"
    )


async def revoke_invitation(assigner: SiteAssigner, name: str) -> None:
    """Removes an invited machine. Raises: ApiError."""
    await _current_mesh(assigner)

    def remove(draft: pb.StoredMesh, facts: members.Facts) -> None:
        entry = next((each for each in draft.members if each.member.name == name), None)
        if entry is None:
            raise NotFound(
                f'no machine "{name[:64]}" is invited: see `orchestra mesh status`', name=name[:64]
            )
        if not entry.is_invited:
            raise PreconditionFailed(f'"{name}" has joined already: run `orchestra revoke node/{name}`')
        draft.members.remove(entry)

    await assigner.started_mesh().change(remove)
