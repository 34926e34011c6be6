"""Joins this machine to an existing cluster, for `orchestra install --join`.

The machine has no administrator's credentials. So it checks a master through that master itself, and a node
with the node's own certificate. All functions raise OrchestraError.
"""

import shutil
from dataclasses import replace
from pathlib import Path
from typing import Final

from cryptography import x509
from cryptography.hazmat.primitives.asymmetric import ec

from orchestra.base.errors import ApiError, BadRequest, Forbidden, OrchestraError, Unauthorized
from orchestra.client import Client
from orchestra.client.credentials import Credentials
from orchestra.hosts.doctor.firewalls import closed_ports_advice, masters_ports_advice
from orchestra.hosts.doctor.purpose import MachinePurpose
from orchestra.hosts.fleet.launch import Launch
from orchestra.hosts.fleet.remote import RemoteHost, poll_until_ok
from orchestra.hosts.services.layout import AGENT, DATA_DIRS, MASTER
from orchestra.objects.kinds import NODE
from orchestra.objects.pods.readiness import is_ready
from orchestra.security.auth.tokens import JoinString, token_id
from orchestra.security.pki.certificates import pinned_authority
from orchestra.security.pki.keys import compressed_point
from orchestra_agent.masters.identity.files import IdentityFiles
from orchestra_agent.masters.identity.join_messages import JoinArguments, JoinExitCode
from orchestra_agent.masters.identity.node_identity import run_join_process
from orchestra_agent.node.data_dir import DATA_DIR_MODE, MESH_FOLDER, MESH_INVITATION_FILE

# How long a call waits for a master to answer.
_CALL_SECONDS: Final = 10.0


async def role_of_token(join: JoinString) -> str:
    """Asks the cluster which role a join string is for. Raises: Unauthorized if it is no longer valid."""
    credentials = Credentials(pinned_authority(join.pin), token=join.token)
    masters = ",".join(join.masters)
    if not masters:
        raise OrchestraError("the join string names no master: copy the whole line")
    try:
        async with Client(masters, credentials=credentials, retry_seconds=_CALL_SECONDS) as client:
            # A join token may call nothing but the method that joins. A master checks the token's role before
            # it rejects the empty key, so this call changes nothing.
            await client.join_master("probe", public_key=b"")
    except Forbidden:
        return AGENT
    except BadRequest:
        return MASTER
    except Unauthorized:
        raise
    except ApiError as error:
        ports = dict.fromkeys(MachinePurpose(flags={MASTER: {"listen": it}}).api_port for it in join.masters)
        raise OrchestraError(
            f"cannot reach the cluster at {masters}: {masters_ports_advice([*ports])}. Get a new "
            "join string if its address has changed. If the masters are behind NAT, this machine needs an "
            f"invitation first: see `orchestra mesh request --help` ({error})"
        ) from error
    raise AssertionError("a master has accepted an empty key")


def firewall_advice(machine: RemoteHost) -> list[str]:
    """Returns how to open the ports that the machine's firewall closes to the cluster's other machines."""
    host = machine.host
    purpose = MachinePurpose(host.roles, flags={MASTER: host.master, AGENT: host.agent})
    return closed_ports_advice(machine.facts.firewalls, purpose)


def _data_dir(machine: RemoteHost) -> Path:
    settings = machine.installed.settings.get(AGENT) or machine.desired_settings(AGENT)
    return Path(str(settings.get("data-dir", DATA_DIRS[AGENT])))


def is_invited(machine: RemoteHost) -> bool:
    """Whether the machine has accepted an invitation to the mesh. Only its agent can reach a master then."""
    return (_data_dir(machine) / MESH_FOLDER / MESH_INVITATION_FILE).exists()


def _identity(machine: RemoteHost) -> IdentityFiles:
    """Returns the files with the node's key and certificates."""
    return IdentityFiles(_data_dir(machine))


async def check_same_cluster(machine: RemoteHost, join: JoinString) -> None:
    """Refuses a join string of another cluster than the one that the machine belongs to."""
    trusted = _identity(machine).authorities
    if AGENT in machine.installed.roles and trusted.exists():
        authorities = trusted.read_bytes()
    elif machine.installed.has_joined(MASTER):
        authorities = (await machine.run_orchestra("cluster", "authority")).out.encode()
    else:
        return
    keys = (each.public_key() for each in x509.load_pem_x509_certificates(authorities))
    if join.pin not in (compressed_point(key) for key in keys if isinstance(key, ec.EllipticCurvePublicKey)):
        raise OrchestraError(
            "this machine belongs to another cluster than the join string: run `orchestra uninstall` first"
        )


async def join_as_master(launch: Launch, machine: RemoteHost, join: JoinString) -> None:
    """Starts the machine's master with the join string, and waits until it votes."""
    settings = machine.desired_settings(MASTER)
    await launch.start(machine, MASTER, {**settings, "join": join.text()})
    # The cluster's client uses only masters without a join string in their settings. The file keeps the
    # string until the master votes, because a master that restarts before that still needs it.
    installed = machine.installed
    machine.installed = replace(installed, settings={**installed.settings, MASTER: settings})
    machine.show_step("joining as a master")
    await launch.fleet.cluster.wait_until_in_cluster(machine.name, MASTER)
    await machine.configure(MASTER, settings)


async def _get_certificate(machine: RemoteHost, join: JoinString) -> None:
    """Joins the node as its agent would. An agent would only log a refusal, and keep trying."""
    machine.show_step("joining as a node")
    data_dir = _data_dir(machine)
    data_dir.mkdir(mode=DATA_DIR_MODE, parents=True, exist_ok=True)
    why = ""
    for master in join.masters:
        arguments = JoinArguments(
            str(data_dir), machine.name, master, join.text(), token_id(join.token), only_own_master=False
        )
        outcome, why = await run_join_process(arguments)
        if outcome == JoinExitCode.JOINED:
            return
    shutil.rmtree(_identity(machine).folder, ignore_errors=True)
    if not any(data_dir.iterdir()) and not data_dir.is_mount():
        data_dir.rmdir()
    raise OrchestraError(why or "no master has issued a certificate")


async def start_node(launch: Launch, machine: RemoteHost, join: JoinString | None) -> None:
    """Starts or restarts the agent of a machine without a master, and waits until its node is Ready.

    An agent that has joined before takes the masters' addresses from a new join string. It uses the token
    only if its own credentials were revoked.
    """
    settings = machine.desired_settings(AGENT)
    if join and _identity(machine).load_state().name != machine.name and not is_invited(machine):
        await _get_certificate(machine, join)
    await launch.start(machine, AGENT, {**settings, "join": join.text()} if join else settings)
    await wait_until_node_is_ready(machine, join)
    await machine.configure(AGENT, settings)


async def wait_until_node_is_ready(
    machine: RemoteHost, join: JoinString | None = None, *, version: str = ""
) -> None:
    """Waits until the cluster lists the machine's node as Ready, with `version` as its kubeletVersion.

    A node stays Ready while its agent restarts, so only the version shows that a new agent has connected.
    With an empty `version`, any version is accepted.
    """
    machine.show_step("waits for its node to be ready")
    identity = _identity(machine)

    async def why_not() -> str:
        state = identity.load_state()
        if not state.name:
            return "its agent has not joined: run this with --join and a new string"
        masters = ",".join(join.masters) if join else state.masters
        if not masters:
            return "its agent has not reached a master"
        tls = identity.load_tls()
        credentials = Credentials(tls.authorities, tls.certificate, tls.key)
        try:
            async with Client(masters, credentials=credentials, retry_seconds=_CALL_SECONDS) as client:
                node = await client.get(NODE, "", machine.name)
        except ApiError as error:
            machine.show_step(f"waits for the masters at {masters}")
            return f"the masters at {masters} do not list its node ({error})"
        if version and node.status.nodeInfo.kubeletVersion != version:
            return "its new agent has not reached a master"
        return "" if is_ready(node) else "its node is not ready"

    await poll_until_ok(why_not, machine.timeout_seconds)
