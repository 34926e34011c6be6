"""Maintains what all Ingresses share: the proxies' ports 80 and 443, the default certificate, and a Service.

The fronts for ports 80 and 443 are configured only while this controller handles at least one Ingress. The
Service has the type LoadBalancer, and gives the proxies an external IP. It exists only if the cluster has a
pool of IPs for such Services.
"""

from collections.abc import Callable
from typing import Final

from orchestra.aio.workqueue import WorkQueue
from orchestra.base.errors import AlreadyExists
from orchestra.control.controllers.framework.contract import DONE, Key, ReconcileResult, key_of
from orchestra.features.ingress.control.context import Edge
from orchestra.features.ingress.control.ingresses.translation import HTTP_FRONT, HTTPS_FRONT
from orchestra.features.ingress.control.route_table import SourceRoutes
from orchestra.features.ingress.control.tls_secrets import CheckedCertificate, check_tls_secret
from orchestra.features.ingress.model.https import DEFAULT_CERTIFICATE_SECRET, PLACEHOLDER_HOST
from orchestra.informers import latest
from orchestra.objects.kinds import SERVICE, SERVICE_CIDR, ApiObject
from orchestra.pb import core, meta
from orchestra.pb import routes_v1_pb2 as routes
from orchestra.security.pki.certificates import self_signed
from orchestra.security.pki.keys import new_key

SERVICE_KEY: Final = ("kube-system", "orchestra-ingress")
# The Secret with the default certificate. A user may replace its content.
SECRET_KEY: Final = ("kube-system", DEFAULT_CERTIFICATE_SECRET)
# The owner of the two fronts in the route table, as KIND/NAMESPACE/NAME. An IngressClass has no namespace.
_SOURCE: Final = "IngressClass//orchestra"
_FRONTS: Final = (
    routes.Front(name=HTTP_FRONT, port=80),
    routes.Front(name=HTTPS_FRONT, port=443, tls=True, default_certificate="/".join(SECRET_KEY)),
)


def _self_signed_secret() -> core.Secret:
    key = new_key()
    return core.Secret(
        metadata=meta.ObjectMeta(namespace=SECRET_KEY[0], name=SECRET_KEY[1]),
        type="kubernetes.io/tls",
        data={
            "tls.crt": self_signed(name="Orchestra default certificate", key=key, host=PLACEHOLDER_HOST),
            "tls.key": key,
        },
    )


class FrontsReconciler:
    """Maintains the fronts, the Secret and the Service. It queues only SECRET_KEY and SERVICE_KEY."""

    def __init__(self, edge: Edge) -> None:
        self.queue: WorkQueue[Key] = WorkQueue(rng=edge.context.rng)
        self.informers = (*edge.front_services.informers, edge.secrets.informer)
        self._edge = edge
        self._recorder = edge.context.recorder("ingress-controller")
        # Whether the built-in ingress controller handles any Ingress.
        self._is_needed = False
        # A self-signed certificate in memory. It is used while the Secret is missing or unusable, so that no
        # route has to wait for a write to the store.
        self._fallback_secret = _self_signed_secret()
        self._fallback_certificate = check_tls_secret(self._fallback_secret)

    def subscribe(self) -> list[Callable[[], None]]:
        edge = self._edge
        return [
            edge.secrets.informer.subscribe(self._secret_changed),
            edge.front_status_changed.subscribe(lambda fronts: self.queue.add(SERVICE_KEY)),
            # Orchestra stores the pool of load-balancer IPs in an annotation of the default ServiceCIDR.
            edge.context.informers.of(SERVICE_CIDR).subscribe(lambda old, new: self.queue.add(SERVICE_KEY)),
            edge.context.informers.of(SERVICE).subscribe(self._service_changed),
            *edge.front_services.subscribe(self._own_service_changed),
        ]

    def all_keys(self) -> list[Key]:
        return [SECRET_KEY, SERVICE_KEY]

    def default_certificate(self) -> CheckedCertificate:
        """Returns the certificate for the host names that have none of their own."""
        found = self._edge.secrets.load(*SECRET_KEY)
        return self._fallback_certificate if isinstance(found, str) else found

    def set_needed(self, is_needed: bool) -> None:
        """Records whether any Ingress needs the fronts, and adds or removes them accordingly."""
        if is_needed != self._is_needed:
            self._is_needed = is_needed
            self.update_table()
            for key in self.all_keys():
                self.queue.add(key)

    def update_table(self) -> None:
        """Puts the fronts and the default certificate into the route table, or removes them."""
        if self._is_needed:
            certificates = [self.default_certificate().certificate]
            # Of two definitions of a front, the older wins. So `created=0` makes these win over a Gateway's.
            self._edge.table.put(SourceRoutes(_SOURCE, created=0, fronts=_FRONTS, certificates=certificates))
        else:
            self._edge.table.remove(_SOURCE)

    def _secret_changed(self, old: ApiObject | None, new: ApiObject | None) -> None:
        if self._is_needed and key_of(latest(old, new)) == SECRET_KEY:
            if new is None:
                # The Secret was deleted. It will be created again, with a new private key and certificate.
                self._fallback_secret = _self_signed_secret()
                self._fallback_certificate = check_tls_secret(self._fallback_secret)
            self.update_table()
            self.queue.add(SECRET_KEY)

    def _own_service_changed(self, key: Key) -> None:
        if key == SERVICE_KEY:
            self.queue.add(key)

    def _service_changed(self, old: ApiObject | None, new: ApiObject | None) -> None:
        """Reconciles after a deletion: a user's Service of the same name may have prevented creating ours."""
        if new is None and old is not None and key_of(old) == SERVICE_KEY:
            self.queue.add(SERVICE_KEY)

    async def reconcile(self, key: Key) -> ReconcileResult:
        """Creates the Secret if it is missing, or creates, updates or deletes the Service."""
        edge = self._edge
        metadata = meta.ObjectMeta(namespace=key[0], name=key[1])
        try:
            if key == SECRET_KEY:
                await self._reconcile_secret()
            elif self._is_needed and edge.front_services.has_pool:
                await edge.front_services.apply(metadata, _FRONTS)
            else:
                await edge.front_services.remove(*key)
        except AlreadyExists as error:
            # A Secret that was created meanwhile is fine.
            if key == SERVICE_KEY:
                users_service = edge.context.informers.of(SERVICE).get(*key)
                if users_service is None:
                    raise
                self._recorder.record(
                    users_service, "Warning", "NameTaken", f"Ingresses get no address: {error.message}"
                )
        return DONE

    async def _reconcile_secret(self) -> None:
        if not self._is_needed:
            return
        secret = self._edge.secrets.informer.get(*SECRET_KEY)
        if secret is None:
            await self._edge.context.objects.create(self._fallback_secret)
            return
        certificate_or_error = self._edge.secrets.load(*SECRET_KEY)
        if isinstance(certificate_or_error, str):
            self._recorder.record(secret, "Warning", "InvalidCertificate", certificate_or_error)
