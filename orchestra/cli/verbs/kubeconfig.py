"""`orchestra config kubeconfig` lets kubectl, helm and k9s reach the cluster that `orchestra` reaches."""

import base64
import contextlib
import json
import os
import re
import socket
import sys
import zlib
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

from orchestra.base.addresses import CLUSTER_NAME
from orchestra.base.errors import OrchestraError, UsageError
from orchestra.cli.kubeconfig.files import Entries, default_path, merge_into, merged
from orchestra.cli.kubeconfig.plugin import API_VERSION, PortTaken, ask_forwarder
from orchestra.cli.kubeconfig.profiles import FOLDER, HOST, Profile, load_profile
from orchestra.cli.session import Session
from orchestra.cli.verbs.master_addresses import masters_of
from orchestra.client.context_writing import write_file
from orchestra.client.contexts import load_config
from orchestra.client.credentials import DEFAULT_SERVER, read_text
from orchestra.objects.syntax.yaml_writer import yaml_text
from orchestra.pb.trust_v1_pb2 import Credential
from orchestra.security.auth.model import LOCAL_PREFIX, SUPERUSERS, UNSECURED
from orchestra.security.auth.tokens import token_id

# Below the ports of Services, of containers and of outgoing connections.
_PORTS: Final = range(16_000, 18_000)


async def write_kubeconfig(session: Session) -> int:
    """Runs the command."""
    session.take_no_words()
    options, credentials = session.options, session.credentials
    if credentials.as_user or credentials.as_groups:
        raise UsageError("a kubeconfig has your own credentials: give --as to kubectl")
    user, masters = (await session.client.whoami()).name, await masters_of(session)
    name, namespace = _name_and_namespace(session)
    is_open, is_direct = user == UNSECURED.name, options.direct or len(masters) == 1
    authorities = b"" if is_open else await session.client.authorities()
    is_owner = user.startswith(LOCAL_PREFIX)
    if is_open:
        # Clients refuse a plugin that gives them nothing.
        profile = Profile(masters, token="open")
    elif is_owner:
        user = f"kubectl-{user.removeprefix(LOCAL_PREFIX)}@{socket.gethostname()}"
        profile = Profile(masters, token=await _owners_token(session, user))
    else:
        token = read_text(credentials.token_file) if credentials.token_file else credentials.token
        profile = Profile(
            masters, 0, token.strip(), credentials.certificate.decode(), credentials.key.decode()
        )
    mark = zlib.crc32(json.dumps([name, user, sorted(masters), is_direct]).encode())
    path = os.path.abspath(os.path.join(os.path.expanduser(FOLDER), f"{mark:08x}.json"))
    if is_direct:
        entries = Entries(name, *_direct(profile, authorities), namespace)
    else:
        profile = _forwarded(profile, path, mark, is_open=is_open)
        cluster = _cluster(f"{HOST}:{profile.port}", authorities or profile.own_certificate.encode())
        entries = Entries(name, cluster, _plugin(path), namespace)
    if not is_direct or is_owner:
        _save(path, profile)
    if options.kubeconfig == "-":
        session.write(yaml_text(merged(None, entries)))
        return 0
    file = options.kubeconfig or default_path(os.environ)
    remarks = merge_into(file, entries, overwrite=options.overwrite)
    session.say(f'Context "{name}" is in use in {file}' + ("." if is_open else f', as the user "{user}".'))
    if not is_direct:
        remarks.insert(0, f"{HOST}:{profile.port} leads to whichever master works: {', '.join(masters)}")
    for remark in remarks:
        session.say(remark)
    return 0


def _name_and_namespace(session: Session) -> tuple[str, str]:
    """Names the entries after the context in use, or else after the master's address."""
    config, settings = load_config(), session.settings
    name = session.options.context or config.current
    context, first = config.contexts.get(name), settings.server.partition(",")[0]
    namespace = settings.namespace if settings.namespace_given else ""
    if context is not None and (context.server or DEFAULT_SERVER) == settings.server:
        return session.options.name or f"orchestra-{name}", namespace or context.namespace
    own = "orchestra" if first == DEFAULT_SERVER else re.sub(r"[^\w.]+", "-", f"orchestra-{first}")
    return session.options.name or own, namespace


def _profiles() -> Iterator[Profile]:
    for path in Path(os.path.expanduser(FOLDER)).glob("*.json"):
        # A damaged one has no token to use again.
        with contextlib.suppress(OrchestraError):
            yield load_profile(str(path))


async def _owners_token(session: Session, user: str) -> str:
    """Returns the token of the owner's one user. Only when that token is lost does it make another."""
    client = session.client
    ids = {
        each.id
        for each in await client.list_credentials()
        if (each.type, each.name) == (Credential.USER, user)
    }
    for profile in _profiles():
        if token_id(profile.token) in ids:
            return profile.token
    if ids:
        await client.revoke("user", user)
        session.warn(f'warning: {FOLDER} has no token of "{user}", so earlier files with it work no more')
    return str((await client.create_user(user, [SUPERUSERS])).token)


def _encoded(pem: bytes) -> str:
    return base64.b64encode(pem).decode()


def _cluster(address: str, authorities: bytes) -> dict[str, str]:
    if not authorities:
        return {"server": f"http://{address}"}
    cluster = {"server": f"https://{address}", "certificate-authority-data": _encoded(authorities)}
    # A master's certificate lacks an address that is new, or that a router translates.
    return cluster if address.startswith(f"{HOST}:") else {**cluster, "tls-server-name": CLUSTER_NAME}


def _direct(profile: Profile, authorities: bytes) -> tuple[dict[str, str], dict[str, str]]:
    """Returns the cluster and the user of a kubeconfig that needs nothing of Orchestra."""
    user = {
        "token": profile.token,
        "client-certificate-data": _encoded(profile.certificate.encode()),
        "client-key-data": _encoded(profile.key.encode()),
    }
    return _cluster(profile.masters[0], authorities), {
        key: value for key, value in user.items() if value and authorities
    }


def _plugin(path: str) -> dict[str, Any]:
    return {
        "exec": {
            "apiVersion": API_VERSION,
            "command": sys.executable,
            "args": ["-P", "-m", "orchestra.cli.kubeconfig.plugin", path],
            "interactiveMode": "Never",
            "installHint": "Orchestra has moved or is gone. Run: orchestra config kubeconfig",
        }
    }


def _forwarded(profile: Profile, path: str, mark: int, *, is_open: bool) -> Profile:
    """Adds what the forwarder needs. It keeps what earlier files and running clients rely on."""
    before = Profile([])
    with contextlib.suppress(OrchestraError):
        before = load_profile(path)
    if is_open and not before.own_key:
        from orchestra.security.pki.certificates import authority_certificate, issue
        from orchestra.security.pki.keys import new_key, public_key_of

        signer, key = new_key(), new_key()
        chain = issue("forwarder", public_key_of(key), signer, [HOST])
        chain += authority_certificate(public_key_of(signer), signer)
        before = before._replace(own_certificate=chain.decode(), own_key=key.decode())
    if is_open:
        profile = profile._replace(own_certificate=before.own_certificate, own_key=before.own_key)
    taken = {each.port for each in _profiles()}
    others = (_PORTS[(mark + step) % len(_PORTS)] for step in range(len(_PORTS)))
    for port in (*filter(None, [before.port]), *(each for each in others if each not in taken)):
        with contextlib.suppress(PortTaken):
            ask_forwarder(path, port, 5.0)
            return profile._replace(port=port)
    raise OrchestraError(f"no port from {_PORTS[0]} to {_PORTS[-1]} is free for the forwarder: add --direct")


def _save(path: str, profile: Profile) -> None:
    try:
        os.makedirs(os.path.dirname(path), 0o700, exist_ok=True)
        write_file(Path(path), json.dumps(profile._asdict()).encode(), is_secret=True)
    except OSError as error:
        raise OrchestraError(f"cannot write {path}: {error.strerror}") from error
