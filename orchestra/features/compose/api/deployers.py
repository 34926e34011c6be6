"""Records whose rights a pod's Docker socket has, and tells what those users may still read.

The *deployers* of a pod are the user who has deployed its workload, and the users who have changed the
template or the pod's containers since. The socket shows only what all of them may read. So a change gains its
author nothing, and an administrator who restarts somebody's workload gives that workload nothing either.

The record is the annotation DEPLOYERS of the pod template, so that controllers copy it together with the
template that it is about. It is signed for its namespace. Otherwise a client could choose it through a master
of an earlier release, or through a ControllerRevision.
"""

import hmac
import json
import os
from collections.abc import Sequence
from typing import Final, NamedTuple

from orchestra.apiserver.admission.contract import Request
from orchestra.apiserver.guarded_store import GuardedStore
from orchestra.base.errors import Forbidden
from orchestra.objects.codec.zero_values import same
from orchestra.objects.copying import copy_of
from orchestra.objects.generic.templates import template_of
from orchestra.objects.kinds import JOB, SERVICE_ACCOUNT, ApiObject
from orchestra.objects.pods.isolation import COMPOSE_FIELD_MANAGER, DEPLOYERS, DOCKER_SOCKET
from orchestra.pb import core
from orchestra.pb.trust_v1_pb2 import Credential
from orchestra.security.access.authn.credentials import CredentialManager
from orchestra.security.access.authn.provider_users import is_revoked
from orchestra.security.access.calls import CALLER, Caller
from orchestra.security.access.filters.gate import Gate
from orchestra.security.access.keyring.store_layout import DEPLOYERS_KEY
from orchestra.security.auth.model import AUTHENTICATED, SERVICE_ACCOUNT_PREFIX, UNSECURED, User
from orchestra.store.kv.contract import Store
from orchestra.store.mvcc.model import Compare, CompareResult, CompareTarget, Put

REDEPLOY: Final = "deploy the service again with `orchestra compose up -d --force-recreate SERVICE`"
_DEPLOYERS_MAX: Final = 4
# The values of `Deployer.source`.
_CREDENTIAL: Final = "credential"
_PROVIDER: Final = "provider"

_Template = core.Pod | core.PodTemplateSpec


class Deployer(NamedTuple):
    """A user, as of the write."""

    name: str
    groups: tuple[str, ...]
    # What must still exist for the user to count: a stored credential, the sign-in provider, or "".
    source: str = ""


def format_record(deployers: Sequence[Deployer], namespace: str, key: bytes) -> str:
    """Returns the value of DEPLOYERS: a JSON list, a space and the signature."""
    text = json.dumps([each._asdict() for each in deployers], separators=(",", ":"))
    return f"{text} {_signature(text, namespace, key)}"


def _signature(text: str, namespace: str, key: bytes) -> str:
    return hmac.new(key, f"{namespace} {text}".encode(), "sha256").hexdigest()


def claimed_deployers(record: str) -> list[Deployer]:
    """Parses a record without checking its signature. Returns [] if it is malformed."""
    try:
        entries = json.loads(record.rpartition(" ")[0])
        return [
            Deployer(str(each["name"]), tuple(map(str, each["groups"])), str(each["source"]))
            for each in entries
        ]
    except (ValueError, RecursionError, KeyError, TypeError):
        return []


def verified_deployers(record: str, namespace: str, key: bytes) -> list[Deployer]:
    """Parses a record. Returns [] unless a master has signed it for this namespace."""
    text, _, signature = record.rpartition(" ")
    is_signed = hmac.compare_digest(signature.encode(), _signature(text, namespace, key).encode())
    return claimed_deployers(record) if is_signed else []


async def signing_key(store: GuardedStore) -> bytes:
    """Returns the cluster's key for the records, after creating it if necessary. Raises: ApiError."""
    while (stored := await store.get(DEPLOYERS_KEY)) is None:
        is_missing = Compare(DEPLOYERS_KEY, CompareTarget.MOD, CompareResult.EQUAL, 0)
        await store.commit([is_missing], [Put(DEPLOYERS_KEY, os.urandom(32))])
    return stored.value


async def record_deployers(gate: Gate, store: Store, request: Request[ApiObject]) -> None:
    """Sets DEPLOYERS in a write of a pod or a workload that has DOCKER_SOCKET. Raises: ApiError."""
    template = _template(request.obj)
    old = None if request.old is None else _template(request.old)
    key = await signing_key(GuardedStore(store))
    caller = _deployer_of(gate, CALLER.get())
    annotations = template.metadata.annotations
    if old is None or DOCKER_SOCKET not in old.metadata.annotations:
        # A copy of an object stays limited to its earlier deployers. Made-up ones only take rights away.
        deployers = _with(claimed_deployers(annotations.get(DEPLOYERS, "")), caller)
    else:
        record = old.metadata.annotations.get(DEPLOYERS, "")
        deployers = verified_deployers(record, request.namespace, key)
        is_changed = await request.run_pure_step(lambda: _is_changed(template, old))
        # Only this field manager applies the whole of a service. A Job's template is immutable.
        is_deployment = (
            request.write_options.manager == COMPOSE_FIELD_MANAGER
            and request.kind is not JOB
            and not isinstance(template, core.Pod)
        )
        if is_deployment and (is_changed or not deployers):
            deployers = [caller]
        elif is_changed and deployers:
            deployers = _with(deployers, caller)
        else:
            _set_record(template, record)
            if request.write_options.manager == COMPOSE_FIELD_MANAGER and not request.subresource:
                await _warn_if_refused(gate, request, deployers)
            return
    if CALLER.get().is_constrained:
        # The right to deploy as a user must not let the actor read all that this user may.
        actor = CALLER.get().actor
        deployers = _with(deployers, Deployer(actor.name, tuple(sorted(actor.groups)), ""))
    if len(deployers) > _DEPLOYERS_MAX:
        deployers = []
    _set_record(template, format_record(deployers, request.namespace, key) if deployers else "")
    await _warn_if_refused(gate, request, deployers)


def _template(obj: ApiObject) -> _Template:
    template = obj if isinstance(obj, core.Pod) else template_of(obj)
    assert template is not None
    return template


def _set_record(template: _Template, record: str) -> None:
    if record:
        template.metadata.annotations[DEPLOYERS] = record
    else:
        template.metadata.annotations.pop(DEPLOYERS, None)


def _with(deployers: Sequence[Deployer], caller: Deployer) -> list[Deployer]:
    return sorted([caller, *(each for each in deployers if each.name != caller.name)])


def _is_changed(new: _Template, old: _Template) -> bool:
    """Whether a write can change which programs have the socket."""
    if isinstance(new, core.Pod):
        return _images(new.spec) != _images(old.spec)
    compared: _Template = copy_of(new)
    _set_record(compared, old.metadata.annotations.get(DEPLOYERS, ""))
    return not same(compared, old)


def _images(spec: core.PodSpec) -> list[str]:
    ephemeral = [each.ephemeralContainerCommon.image for each in spec.ephemeralContainers]
    return [each.image for each in (*spec.initContainers, *spec.containers)] + ephemeral


async def _warn_if_refused(gate: Gate, request: Request[ApiObject], deployers: Sequence[Deployer]) -> None:
    await catch_up(gate, deployers)
    try:
        current_users(gate, deployers)
    except Forbidden as error:
        request.write_options.warn(f"{request.kind.singular}/{request.name}: {error.message}")


def _deployer_of(gate: Gate, caller: Caller) -> Deployer:
    user = caller.user
    cache = gate.credential_cache
    if caller.id_token_expiry or cache.by_id.get(caller.credential, Credential()).session.HasField(
        "provider"
    ):
        source = _PROVIDER
    else:
        source = _CREDENTIAL if _credentials_of(gate, user.name) else ""
    return Deployer(user.name, tuple(sorted(user.groups)), source)


def _credentials_of(gate: Gate, name: str) -> list[Credential]:
    """Returns a user's stored credentials, also expired ones, without the dashboard's sessions."""
    found = CredentialManager(gate.credential_cache).find_by_name(Credential.USER, name)
    return [each for each in found if not each.HasField("session")]


async def catch_up(gate: Gate, deployers: Sequence[Deployer]) -> None:
    """Fills the caches that `current_users` reads. Raises: Unavailable."""
    if any(each.name.startswith(SERVICE_ACCOUNT_PREFIX) for each in deployers):
        gate.authorizer.cache(SERVICE_ACCOUNT)
    await gate.catch_up()


def current_users(gate: Gate, deployers: Sequence[Deployer]) -> list[User]:
    """Returns the users to authorize. Raises: Forbidden if there is none, or one has lost the access."""
    if not deployers:
        raise Forbidden(
            f"Docker's socket shows nothing, because it is unknown who has deployed it: {REDEPLOY}"
        )
    return [_current_user(gate, each) for each in deployers]


def _current_user(gate: Gate, deployer: Deployer) -> User:
    name = deployer.name
    groups = set(deployer.groups)
    has_access = not is_revoked(gate.credential_cache, name)
    if deployer.source == _CREDENTIAL:
        now = gate.credential_cache.now_seconds()
        valid = [each for each in _credentials_of(gate, name) if not 0 < each.expires_seconds <= now]
        has_access &= bool(valid)
        groups &= {AUTHENTICATED, *(group for each in valid for group in each.groups)}
    elif deployer.source == _PROVIDER:
        has_access &= gate.sign_in.is_configured
    elif name.startswith(SERVICE_ACCOUNT_PREFIX):
        namespace, _, account = name.removeprefix(SERVICE_ACCOUNT_PREFIX).partition(":")
        has_access &= gate.authorizer.cache(SERVICE_ACCOUNT).get(namespace, account) is not None
    elif name == UNSECURED.name:
        has_access &= not gate.keys.is_secure
    if not has_access:
        raise Forbidden(
            f'Docker\'s socket shows nothing, because "{name}", who has deployed it, no longer has access to '
            f"the cluster: {REDEPLOY}"
        )
    return User(name, tuple(sorted(groups)))
