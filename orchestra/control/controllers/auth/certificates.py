"""The two controllers that use the cluster's certificate authority (CA).

`SigningReconciler` combines Kubernetes' CSR signer and CSR cleaner. `RootCaReconciler` is its root CA
publisher.
"""

import contextlib
from collections.abc import Callable
from typing import Final, Protocol

from orchestra.aio.workqueue import WorkQueue
from orchestra.base.errors import AlreadyExists, BadRequest, NotFound, NotSupported, PreconditionFailed
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.framework.contract import (
    DONE,
    ControllerContext,
    ReconcileResult,
    requeue_at,
)
from orchestra.control.controllers.framework.writes import OwnWrites, delete_options, unless_gone
from orchestra.informers import latest
from orchestra.objects import aggregation
from orchestra.objects.copying import copy_of
from orchestra.objects.kinds import CERTIFICATE_SIGNING_REQUEST, CONFIG_MAP, NAMESPACE, ApiObject
from orchestra.objects.pods.token_volume import ROOT_CA
from orchestra.objects.times import ns_of
from orchestra.pb import core, meta
from orchestra.pb.certificates import CertificateSigningRequest
from orchestra.security.auth.default_roles import EXTENSION_SETTINGS, SYSTEM_NAMESPACE

# A request is deleted this long after its creation or its last condition, whichever is later.
_RETENTION_NS: Final = 86400 * NS_PER_SECOND


class Authority(Protocol):
    """The cluster's certificate authority. It also signs ServiceAccount tokens."""

    def notify(self, method: Callable[[], None]) -> None:
        """Subscribes a bound method to possible changes of the CA. Only a weak reference to it is kept."""
        ...

    def certificates(self) -> bytes:
        """Returns the CA certificates that clients trust, as PEM, or b"" if the cluster has no CA."""
        ...

    def front_proxy_certificates(self) -> bytes:
        """Returns the PEM of the CAs with which aggregated API servers verify the proxying API server."""
        ...

    async def sign(self, request: CertificateSigningRequest) -> bytes:
        """Issues a client certificate for a request. Repeating the call is safe. Raises: ApiError."""
        ...

    async def token_key(self) -> str:
        """Returns the id of the private key that signs new tokens. Raises: ApiError."""
        ...

    def token(self, key: str, account: core.ServiceAccount, secret: core.Secret) -> str:
        """Signs a ServiceAccount token that is bound to the Secret. `key` is the result of `token_key`."""
        ...


class SigningReconciler:
    """Signs approved CertificateSigningRequests, and deletes old ones. Its queue holds their names."""

    def __init__(self, context: ControllerContext, authority: Authority) -> None:
        self.queue: WorkQueue[str] = WorkQueue(rng=context.rng)
        self._authority = authority
        self._clock = context.clock
        self._writes: OwnWrites[str] = OwnWrites(context.objects)
        self._requests = context.informers.of(CERTIFICATE_SIGNING_REQUEST)
        self.informers = (self._requests,)
        self._requests.subscribe(self._changed)

    def all_keys(self) -> list[str]:
        return [request.metadata.name for request in self._requests.list()]

    def _changed(self, old: ApiObject | None, new: ApiObject | None) -> None:
        self.queue.add(latest(old, new).metadata.name)

    async def reconcile(self, key: str) -> ReconcileResult:
        """Signs an approved request, and deletes an old one."""
        await self._writes.wait_until_cached(key, self._requests)
        request = self._requests.get("", key)
        now_ns = self._clock.wall_ns()
        if request is None or request.metadata.HasField("deletionTimestamp"):
            return DONE
        times = request.metadata.creationTimestamp, *(c.lastUpdateTime for c in request.status.conditions)
        expires_ns = max(map(ns_of, times)) + _RETENTION_NS
        if expires_ns <= now_ns:
            await unless_gone(self._writes.delete(key, request, unchanged=True))
            return DONE
        if _awaits_signature(request):
            await self._writes.write_status(
                key, request, (await self._signed_or_failed(request, now_ns)).status
            )
        return requeue_at(expires_ns, self._clock.wall_ns())

    async def _signed_or_failed(
        self, request: CertificateSigningRequest, now_ns: int
    ) -> CertificateSigningRequest:
        """Returns a copy of the request with its certificate, or with the Failed condition."""
        from orchestra.objects.strategies import certificate_signing_request as csr

        updated = copy_of(request)
        try:
            updated.status.certificate = await self._authority.sign(request)
        except (AlreadyExists, BadRequest, NotSupported, PreconditionFailed) as error:
            # The authority has rejected the request. AlreadyExists, for example, means that its public key
            # belongs to another user. Any other error propagates, so that signing is retried.
            csr.add_condition(updated, csr.FAILED, "SignerValidationFailure", error.message, now_ns)
        return updated


def _awaits_signature(request: CertificateSigningRequest) -> bool:
    from orchestra.objects.strategies import certificate_signing_request as csr

    # Orchestra implements only the signer kubernetes.io/kube-apiserver-client.
    return (
        request.spec.signerName == csr.CLIENT_SIGNER
        and csr.has_condition(request, csr.APPROVED)
        and not csr.has_condition(request, csr.DENIED, csr.FAILED)
        and not request.status.certificate
    )


class RootCaReconciler:
    """Maintains the ConfigMap kube-root-ca.crt in each namespace. Its queue holds the names of namespaces.

    In kube-system it also maintains extension-apiserver-authentication (`EXTENSION_SETTINGS`), from which
    aggregated API servers learn how to authenticate their callers.
    """

    def __init__(self, context: ControllerContext, authority: Authority) -> None:
        self.queue: WorkQueue[str] = WorkQueue(rng=context.rng)
        self._authority = authority
        self._objects = context.objects
        self._namespaces = context.informers.of(NAMESPACE)
        self._config_maps = context.informers.of(CONFIG_MAP)
        self.informers = (self._namespaces, self._config_maps)
        for informer in self.informers:
            informer.subscribe(self._changed)
        authority.notify(self._authority_changed)

    def all_keys(self) -> list[str]:
        return [namespace.metadata.name for namespace in self._namespaces.list()]

    def _authority_changed(self) -> None:
        for key in self.all_keys():
            self.queue.add(key)

    def _changed(self, old: ApiObject | None, new: ApiObject | None) -> None:
        """Handles a change of a ConfigMap, or of a Namespace, which has no namespace itself."""
        metadata = latest(old, new).metadata
        if not metadata.namespace or metadata.name in (ROOT_CA, EXTENSION_SETTINGS):
            self.queue.add(metadata.namespace or metadata.name)

    async def reconcile(self, key: str) -> ReconcileResult:
        """Creates the namespace's ConfigMap, or restores its data if that differs."""
        namespace = self._namespaces.get("", key)
        pem = self._authority.certificates()
        if not pem or namespace is None or namespace.metadata.HasField("deletionTimestamp"):
            return DONE
        await self._ensure_config_map(key, ROOT_CA, {"ca.crt": pem.decode()})
        if key == SYSTEM_NAMESPACE:
            existing = self._config_maps.get(key, EXTENSION_SETTINGS)
            existing_data = {} if existing is None else existing.data
            await self._ensure_config_map(
                key, EXTENSION_SETTINGS, {**existing_data, **self._extension_settings(pem)}
            )
        return DONE

    def _extension_settings(self, client_ca_pem: bytes) -> dict[str, str]:
        """Returns the data of the ConfigMap extension-apiserver-authentication."""
        # Each of these values is written as a JSON list of one string.
        lists = {
            "allowed-names": aggregation.FRONT_PROXY_NAME,
            "extra-headers-prefix": aggregation.EXTRA_PREFIX,
            "group-headers": aggregation.GROUP_HEADER,
            "uid-headers": aggregation.UID_HEADER,
            "username-headers": aggregation.USER_HEADER,
        }
        return {
            "client-ca-file": client_ca_pem.decode(),
            "requestheader-client-ca-file": self._authority.front_proxy_certificates().decode(),
            **{f"requestheader-{key}": f'["{value}"]' for key, value in lists.items()},
        }

    async def _ensure_config_map(self, namespace: str, name: str, data: dict[str, str]) -> None:
        """Creates or updates a ConfigMap so that it has exactly this data."""
        existing = self._config_maps.get(namespace, name)
        if existing is None:
            metadata = meta.ObjectMeta(name=name, namespace=namespace)
            # NotFound means that the namespace has been deleted meanwhile.
            with contextlib.suppress(AlreadyExists, NotFound):
                await self._objects.create(core.ConfigMap(metadata=metadata, data=data))
        elif dict(existing.data) != data and existing.immutable:
            # The deletion queues the namespace again, and the next reconcile creates the ConfigMap.
            only_if_same_uid = delete_options(existing)
            await self._objects.delete(CONFIG_MAP, namespace, name, only_if_same_uid)
        elif dict(existing.data) != data:
            await self._objects.update(core.ConfigMap(metadata=existing.metadata, data=data))
