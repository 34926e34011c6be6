"""Assembles the access control of a master, in two steps.

1. A store backend calls `open_gate` while it opens, because the connections between masters already need TLS.
2. Once the store is open, `connect_gate` connects the gate to the credentials and roles in the store, and
   creates the object store with admission and encryption at rest.
"""

import asyncio
import os
import random
import time
from functools import partial

from orchestra.aio.rpc.contract import LocalAccess
from orchestra.apiserver import ObjectStore
from orchestra.apiserver.admission import controller_plugins
from orchestra.apiserver.admission.contract import Plugin
from orchestra.apiserver.admission.plugins.ingress_classes import AnnotationWarnings
from orchestra.apiserver.bundled import bundled_definitions
from orchestra.base.addresses import LOCAL_API_HOST, is_loopback
from orchestra.base.clock import Clock
from orchestra.base.errors import OrchestraError, UsageError
from orchestra.base.log import get_logger
from orchestra.base.system.local_sockets import machine_addresses
from orchestra.master.backend import StoreBackend
from orchestra.master.settings import MasterSettings, host_of, is_wildcard
from orchestra.objects.validation.addresses import ip_problem
from orchestra.pb import trust_v1_pb2 as pb
from orchestra.security.access.admission.plugins import RecordDeployers, caller_plugins, calling_author
from orchestra.security.access.admission.validating_policies import authorize
from orchestra.security.access.authn.credential_cache import CredentialCache
from orchestra.security.access.authz.authorizer import CachingAuthorizer
from orchestra.security.access.encryption.encrypted_store import EncryptedStore
from orchestra.security.access.filters.audit import AuditLog
from orchestra.security.access.filters.gate import Gate
from orchestra.security.access.keyring import trust as trust_record
from orchestra.security.access.keyring.key_file import load_keys
from orchestra.security.access.keyring.master_keys import MasterKeys
from orchestra.security.pki.keys import derived_key, key_id
from orchestra.store.persistence.identity import WAL

log = get_logger("master")


async def open_gate(settings: MasterSettings, *, is_new: bool) -> Gate:
    """Loads or creates this master's keys, and returns its Gate.

    `is_new` says that the store has no data yet: no master has run on this data directory, or the external
    etcd has no cluster. If the store has data and there is no key file, no keys are created.

    Raises: OrchestraError.
    """
    path = settings.key_file
    stored = await asyncio.to_thread(load_keys, path) if path else None
    if is_new and (stored is None or not stored.keyring.version):
        stored = None if settings.insecure else _initial_keys(settings)
    elif is_new and stored is not None and not _belongs_to_cluster(stored, settings):
        raise OrchestraError(
            f"{path}: has the keys of an earlier cluster: move it away, or restore that cluster's data"
        )
    # Collect the hosts for the serving certificate.
    addresses = [each for each in (settings.advertise, settings.listen, settings.etcd_listen) if each]
    hosts = [host_of(each) for each in addresses if not is_wildcard(each)]
    # Pods connect to a master by IP address. If the settings have a host name or a wildcard such as 0.0.0.0
    # instead, the certificate gets all of the machine's IPs.
    has_unknown_ip = any(map(is_wildcard, addresses)) or any(ip_problem(host.strip("[]")) for host in hosts)
    hosts += ("localhost", "127.0.0.1", "::1", LOCAL_API_HOST, os.uname().nodename, *settings.tls_names)
    if has_unknown_ip:
        hosts += machine_addresses()
    keys = MasterKeys(settings.name, path, hosts, stored or pb.MasterKeys())
    local_access = LocalAccess(settings.advertise) if settings.trusts_local else None
    return Gate(keys, settings.caller_limits, AuditLog(settings.audit), local_access=local_access)


def _belongs_to_cluster(stored: pb.MasterKeys, settings: MasterSettings) -> bool:
    """Returns whether a key file belongs to this cluster, although this master's store has no data.

    It does if an interrupted attempt to join this cluster has left the file behind, or if the store is an
    external etcd. It also does if the data directory has a write-ahead log (WAL): the store then has no data
    because it is damaged, not because it is new.
    """
    if settings.join_string is not None:
        return key_id(settings.join_string.pin) in stored.keyring.authority_keys
    return bool(settings.join or settings.etcd) or (settings.data_dir / WAL).exists()


def _initial_keys(settings: MasterSettings) -> pb.MasterKeys:
    """Returns the initial keys of a new master in a secure cluster. Raises: UsageError.

    The cluster's certificate authority is created once the store works. Until then, masters that start a new
    cluster together trust a temporary authority, which each derives from the same --token (`founding_token`).
    """
    # `awaited` lists the initial masters that do not have the keyring yet, which at first is all of them.
    keys = pb.MasterKeys(trust=pb.Trust(stage=pb.SECURE, awaited=sorted(settings.initial_cluster)))
    peers = settings.initial_cluster.values()
    if len(peers) > 1 and settings.founding_token:
        key = derived_key(settings.founding_token, ",".join(keys.trust.awaited))
        trust_record.add_authority(keys.trust, keys.keyring, now_seconds=int(time.time()), founding_key=key)
    elif len(peers) > 1 and not (settings.trusts_local and all(map(is_loopback, peers))):
        raise UsageError(
            "masters that begin together need a secret to know each other by: give each the same --token "
            "(make one with `openssl rand -hex 16`), or --insecure for an open cluster"
        )
    return keys


async def connect_gate(
    backend: StoreBackend,
    settings: MasterSettings,
    clock: Clock,
    encrypted_store: EncryptedStore,
    *last_plugins: Plugin,
    ingress_warnings: AnnotationWarnings,
    record_deployers: RecordDeployers | None = None,
) -> ObjectStore:
    """Connects the gate to the store, and returns the object store of the APIs.

    Without `record_deployers`, Docker's socket shows a pod nothing. Raises: OrchestraError.
    """
    gate = backend.gate
    keys = backend.gate.keys
    plugins = (*controller_plugins(), *caller_plugins(gate, encrypted_store, record_deployers), *last_plugins)
    objects = ObjectStore(
        encrypted_store,
        clock=clock,
        rng=random.Random(),
        plugins=plugins,
        encrypts=encrypted_store.encrypts,
        authorize=partial(authorize, gate),
        author=partial(calling_author, gate, encrypted_store),
        bundled_definitions=bundled_definitions(),
        ingress_warnings=ingress_warnings,
    )
    credentials = CredentialCache(backend.store, keys, clock, backend.names)
    authorizer = CachingAuthorizer(objects)
    await credentials.load()
    # `keyring_version` is 0 if the cluster never had a keyring.
    if keys.trust.keyring_version and not keys.has_keyring and len(backend.names()) == 1:
        raise OrchestraError(
            f"{keys.path}: the cluster's keys are not there, and no other master has them: "
            "put the file back, or the .keys file of a backup in its place"
        )
    gate.attach(credentials, authorizer)
    if not keys.is_secure:
        log.warning(
            "this cluster is open: everybody who reaches a master can run programs on every node. "
            "Close it with `orchestra cluster secure`"
        )
    elif settings.insecure:
        log.warning("--insecure is only for a new cluster: this one stays secure")
    if keys.path is None and keys.is_secure:
        log.info("this master has no --key-file: a cluster that begins so keeps its keys in etcd")
    return objects
