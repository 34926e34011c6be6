"""Builds a cluster's entries for a kubeconfig: chooses the server, and finds or creates the credentials.

The server is the first of these that applies:

- the "cluster's address", if the masters were started with --virtual-ip or --cluster-address: one address
  that always leads to a working master;
- a single master, if there is only one or the user asks for that;
- the forwarder.

An "open" cluster has neither TLS nor authentication, and its `whoami` returns the user UNSECURED. In other
clusters, Orchestra's own client needs no credentials on a master's machine if it runs as root or as the same
Unix user as the master. Such a caller is an "owner", and `whoami` returns LOCAL_PREFIX plus the Unix name.
kubectl does need credentials, so this module creates an admin user with a token for an owner.
"""

import asyncio
import base64
import contextlib
import json
import os
import re
import socket
import ssl
import sys
import zlib
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Final, NamedTuple

from orchestra.aio.rpc.native.sockets import dial
from orchestra.base.addresses import CLUSTER_TLS_NAME, host_and_port, is_loopback
from orchestra.base.errors import OrchestraError
from orchestra.base.system.portability import IS_WINDOWS, socket_error_message
from orchestra.cli.kubeconfig.files import Entries, Origin
from orchestra.cli.kubeconfig.plugin import API_GROUP, VERSION_VARIABLE, PortTaken, ask_forwarder
from orchestra.cli.kubeconfig.profiles import (
    FOLDER,
    FORWARDER_ADDRESS,
    Profile,
    load_profile,
    save_profile,
    saved_profiles,
)
from orchestra.client.credentials import DEFAULT_SERVER, Credentials, read_text
from orchestra.pb.trust_v1_pb2 import Credential
from orchestra.security.auth.model import LOCAL_PREFIX, SUPERUSERS, UNSECURED
from orchestra.security.auth.tokens import token_id

if TYPE_CHECKING:
    from orchestra.client import Client

# The ports for forwarders. They are outside the ranges of node ports and of ephemeral ports.
_PORTS: Final = range(16_000, 18_000)
# How long to wait for the cluster's address. A virtual IP that is moving answers again within this time.
_ADDRESS_SECONDS: Final = 8.0
# The API version of ExecCredential. Every client that runs plugins knows v1beta1, but the Python client
# lightkube rejects v1.
_PLUGIN_VERSION: Final = "v1beta1"
_HOW_TO_GET_ADDRESS: Final = "start the masters with --virtual-ip or --cluster-address"
_INSTALL_HINT: Final = (
    "This kubeconfig works only on the computer where Orchestra wrote it. If Orchestra has moved, run "
    "`orchestra config kubeconfig` again. For a file that works anywhere, "
    f"{_HOW_TO_GET_ADDRESS} first, or add --direct."
)
# client-go prints `installHint` only for a command that it cannot find on PATH, and never for an absolute
# path. So this script checks that Python ($0) and the profile ($4) exist, and otherwise prints the hint.
# Its arguments are the `command` in `_plugin_user`.
_START_PLUGIN: Final = (
    f"""if [ -x "$0" ] && [ -e "$4" ]; then exec "$0" "$@"; fi; echo '{_INSTALL_HINT}' >&2; exit 127"""
)


class BuiltEntries(NamedTuple):
    """A cluster's entries, and what the user should know about them."""

    entries: Entries
    # The name under which the cluster knows the user; "" in an open cluster.
    user: str
    # Sentences for the user about where the kubeconfig works, and what it depends on.
    notes: list[str]
    needs_forwarder: bool = False


def default_name(master: str) -> str:
    """Returns the name of the entries for a cluster that is known only by the address of a master.

    The name is just "orchestra" for the client's default address, which is on this machine.
    """
    return "orchestra" if master == DEFAULT_SERVER else re.sub(r"[^\w.]+", "-", f"orchestra-{master}")


async def build_entries(
    client: "Client",
    credentials: Credentials,
    masters: list[str],
    name: str,
    origin: Origin,
    warn: Callable[[str], None],
) -> BuiltEntries:
    """Builds the entries that are called `name`. It also saves a profile for a forwarder or an owner's token.

    `masters` are the addresses of the masters to use. `origin` records how the entries were requested, and is
    stored with them so that `renewal.py` can build them again. Raises: OrchestraError.
    """
    user = (await client.whoami()).name
    is_open = user == UNSECURED.name
    is_owner = user.startswith(LOCAL_PREFIX)
    # The cluster's CA certificates, as PEM.
    authorities = b"" if is_open else await client.authorities()
    if is_open:
        # A dummy token: clients reject a plugin that returns no credentials.
        profile = Profile(masters, token="open")
    elif is_owner:
        user = f"kubectl-{user.removeprefix(LOCAL_PREFIX)}@{socket.gethostname()}"
        profile = Profile(masters, token=await _owners_token(client, user, warn))
    else:
        token = read_text(credentials.token_file) if credentials.token_file else credentials.token
        profile = Profile(
            masters,
            token=token.strip(),
            certificate=credentials.certificate.decode(),
            key=credentials.key.decode(),
            login_file=credentials.login_file,
            authorities=authorities.decode() if credentials.login_file else "",
        )
        # These entries cannot be rewritten automatically, because a recreated cluster would not accept the
        # credentials.
        origin = origin._replace(local_master="")
    shown_user = "" if is_open else user

    cluster_address = (await client.version()).cluster_address
    server = masters[0] if origin.direct or len(masters) == 1 else ""
    if cluster_address and not origin.direct and not origin.masters:
        if problem := await _probe_address(cluster_address, authorities):
            warn(f"warning: the cluster's address {cluster_address} is not used, because {problem}")
        else:
            server = cluster_address

    if server:
        if is_owner:
            # The profile is saved only so that the next run finds the token. Its file name is derived from
            # the token's id, which is not secret, so clusters with the same address get separate files.
            save_profile(_profile_path([token_id(profile.token)])[0], profile)
        cluster = _cluster_entry(server, authorities, is_in_certificate=server == cluster_address)
        if profile.login_file:
            path, _ = _profile_path([profile.login_file, server])
            # The cluster's address stays valid when masters are replaced, so renewals use it too.
            save_profile(path, profile._replace(masters=list(dict.fromkeys((server, *masters)))))
            note = f"The file works only on this computer: it gets its token from {profile.login_file}."
            return BuiltEntries(Entries(name, cluster, _plugin_user(path), origin=origin), shown_user, [note])
        entries = Entries(name, cluster, _static_user(profile) if authorities else {}, origin=origin)
        return BuiltEntries(entries, shown_user, [_static_note(server, server == cluster_address)])

    # The profile's file name is a checksum of this list. False has no meaning, but removing it would change
    # the checksum, so existing profiles would no longer be found.
    path, checksum = _profile_path([name, user, sorted(masters), False])
    profile = _with_forwarder(profile, path, checksum, is_open=is_open)
    save_profile(path, profile)
    forwarder = f"{FORWARDER_ADDRESS}:{profile.port}"
    cluster = _cluster_entry(
        forwarder, authorities or profile.own_certificate.encode(), is_in_certificate=True
    )
    notes = [
        f"{forwarder} leads to whichever master works: {', '.join(masters)}",
        f"The file works only on this computer: it needs {sys.executable} and {path}.",
        "For a file to copy elsewhere, add --direct, which names only one master.",
    ]
    if not cluster_address:
        notes.append(f"For one that also survives the loss of a master, {_HOW_TO_GET_ADDRESS}.")
    entries = Entries(name, cluster, _plugin_user(path), origin=origin)
    return BuiltEntries(entries, shown_user, notes, needs_forwarder=True)


def static_entries(name: str, master: str, authorities: bytes, token: str, origin: Origin) -> Entries:
    """Returns entries that name one master and have a token, so that they need no plugin."""
    cluster = _cluster_entry(master, authorities, is_in_certificate=False)
    return Entries(name, cluster, {"token": token}, origin=origin)


def _static_note(server: str, is_cluster_address: bool) -> str:
    where = "only on this machine" if is_loopback(server) else f"on any machine that reaches {server}"
    if is_cluster_address:
        return f"{server} leads to whichever master works. The file needs no plugin, and works {where}."
    return f"The file names only {server}. It needs no plugin, and works {where}."


async def _probe_address(address: str, authorities: bytes) -> str:
    """Returns why a client on this computer could not use the cluster's address, or "" if it could."""
    host, port = host_and_port(address)
    tls = ssl.create_default_context(cadata=authorities.decode()) if authorities else None
    problem = "no answer"
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(_ADDRESS_SECONDS):
            while True:
                try:
                    _, writer = await asyncio.open_connection(
                        sock=await dial(host, port), ssl=tls, server_hostname=host if tls else None
                    )
                except ssl.SSLCertVerificationError:
                    return "the server there has no certificate of this cluster for that name"
                except socket.gaierror:
                    return f"this computer cannot resolve {host}"
                except OSError as error:
                    problem = socket_error_message(error)
                    await asyncio.sleep(0.25)
                else:
                    writer.transport.abort()
                    return ""
    return f"this computer does not reach it ({problem}). If it is a virtual IP, see the masters' logs"


async def _owners_token(client: "Client", user: str, warn: Callable[[str], None]) -> str:
    """Returns the saved token of the owner's admin user. If no profile has it, creates the user again."""
    ids = {
        each.id
        for each in await client.list_credentials()
        if (each.type, each.name) == (Credential.USER, user)
    }
    for profile in saved_profiles().values():
        if token_id(profile.token) in ids:
            return profile.token
    if ids:
        await client.revoke("user", user)
        warn(f'warning: {FOLDER} has no token of "{user}", so earlier files with it work no more')
    return str((await client.create_user(user, [SUPERUSERS])).token)


def _profile_path(identity: Sequence[object]) -> tuple[str, int]:
    """Returns the file of the profile that these values identify, and their checksum."""
    checksum = zlib.crc32(json.dumps(identity).encode())
    return os.path.abspath(os.path.join(os.path.expanduser(FOLDER), f"{checksum:08x}.json")), checksum


def _base64(pem: bytes) -> str:
    return base64.b64encode(pem).decode()


def _cluster_entry(address: str, authorities: bytes, *, is_in_certificate: bool) -> dict[str, str]:
    """Returns the kubeconfig's cluster. `is_in_certificate`: the server's certificate names this address."""
    if not authorities:
        return {"server": f"http://{address}"}
    cluster = {"server": f"https://{address}", "certificate-authority-data": _base64(authorities)}
    if is_in_certificate or address.startswith(f"{FORWARDER_ADDRESS}:"):
        return cluster
    # The master's certificate may lack this address, for example if the master is reached through NAT. Every
    # master's certificate has the name CLUSTER_TLS_NAME.
    return {**cluster, "tls-server-name": CLUSTER_TLS_NAME}


def _static_user(profile: Profile) -> dict[str, str]:
    user = {
        "token": profile.token,
        "client-certificate-data": _base64(profile.certificate.encode()),
        "client-key-data": _base64(profile.key.encode()),
    }
    return {key: value for key, value in user.items() if value}


def _plugin_user(path: str) -> dict[str, object]:
    command = [sys.executable, "-P", "-m", "orchestra.cli.kubeconfig.plugin", path]
    # On Windows client-go prints the hint for a missing absolute path too.
    if not IS_WINDOWS:
        command = ["sh", "-c", _START_PLUGIN, *command]
    return {
        "exec": {
            "apiVersion": f"{API_GROUP}/{_PLUGIN_VERSION}",
            "command": command[0],
            "args": command[1:],
            "env": [{"name": VERSION_VARIABLE, "value": _PLUGIN_VERSION}],
            "interactiveMode": "Never",
            "installHint": _INSTALL_HINT,
        }
    }


def _with_forwarder(profile: Profile, path: str, checksum: int, *, is_open: bool) -> Profile:
    """Returns the profile with a free port for the forwarder, and for an open cluster a certificate.

    Clients run a credential plugin only for a server with TLS, which an open cluster lacks. So the forwarder
    then serves TLS itself, with the profile's `own_certificate` and `own_key`. The port and the certificate
    of an earlier profile at `path` are kept, because existing kubeconfigs and running clients rely on them.
    `checksum` determines where the search for a port starts.
    """
    saved = Profile([])
    with contextlib.suppress(OrchestraError):
        saved = load_profile(path)
    if is_open and not saved.own_key:
        from orchestra.security.pki.certificates import authority_certificate, issue_certificate
        from orchestra.security.pki.keys import new_key, public_key_of

        signer = new_key()
        key = new_key()
        chain = issue_certificate(
            name="forwarder", public_key=public_key_of(key), signer=signer, hosts=[FORWARDER_ADDRESS]
        )
        chain += authority_certificate(public_key_of(signer), signer)
        saved = saved._replace(own_certificate=chain.decode(), own_key=key.decode())
    if is_open:
        profile = profile._replace(own_certificate=saved.own_certificate, own_key=saved.own_key)
    taken = {each.port for each in saved_profiles().values()}
    others = (_PORTS[(checksum + step) % len(_PORTS)] for step in range(len(_PORTS)))
    for port in (*filter(None, [saved.port]), *(each for each in others if each not in taken)):
        with contextlib.suppress(PortTaken):
            # This connects to the port, and raises PortTaken if anything but this profile's forwarder listens
            # there. Its result is not needed.
            ask_forwarder(path, port, seconds=5.0)
            return profile._replace(port=port)
    raise OrchestraError(f"no port from {_PORTS[0]} to {_PORTS[-1]} is free for the forwarder: add --direct")
