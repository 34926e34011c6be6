"""What all Ingresses share: the nodes' ports 80 and 443, the default certificate, and the Service."""

from collections.abc import Callable
from typing import Final

from orchestra.aio.workqueue import WorkQueue
from orchestra.base.errors import AlreadyExists
from orchestra.control.controllers.framework.contract import DONE, Key, ReconcileResult, key_of
from orchestra.control.edge.context import Edge
from orchestra.control.edge.ingress.translation import HTTP, HTTPS
from orchestra.control.edge.route_table import Routes
from orchestra.control.edge.tls_secrets import Checked, check
from orchestra.objects.kinds import SERVICE_CIDR, ApiObject
from orchestra.pb import core, meta
from orchestra.pb import routes_v1_pb2 as routes
from orchestra.security.pki.certificates import self_signed
from orchestra.security.pki.keys import new_key
from orchestra.store.informer import latest

SERVICE_KEY: Final = ("kube-system", "orchestra-ingress")
SECRET_KEY: Final = ("kube-system", "orchestra-ingress-tls")
_SOURCE: Final = "IngressClass//orchestra"
_FRONTS: Final = (
    routes.Front(name=HTTP, port=80),
    routes.Front(name=HTTPS, port=443, tls=True, default_certificate="/".join(SECRET_KEY)),
)


def _new_secret() -> core.Secret:
    key = new_key()
    return core.Secret(
        metadata=meta.ObjectMeta(namespace=SECRET_KEY[0], name=SECRET_KEY[1]),
        type="kubernetes.io/tls",
        data={
            "tls.crt": self_signed("Orchestra default certificate", key, "ingress.invalid"),
            "tls.key": key,
        },
    )


class FrontsReconciler:
    """Keeps them while an Ingress is served. Its keys are those of the Secret and of the Service."""

    def __init__(self, edge: Edge) -> None:
        self.queue: WorkQueue[Key] = WorkQueue(rng=edge.context.objects.rng)
        self.informers = (*edge.services.informers, edge.secrets.informer)
        self._edge = edge
        self._recorder = edge.context.recorder("ingress-controller")
        self._is_needed = False
        # It serves while the Secret is missing or unusable, so that no route waits for a write.
        self._spare = _new_secret()
        self._checked_spare = check(self._spare)

    def subscribe(self) -> list[Callable[[], None]]:
        """Returns the functions that unsubscribe."""
        edge = self._edge
        return [
            edge.secrets.informer.subscribe(self._secret_changed),
            edge.serving_changed.subscribe(lambda fronts: self.queue.add(SERVICE_KEY)),
            edge.context.informers.of(SERVICE_CIDR).subscribe(lambda old, new: self.queue.add(SERVICE_KEY)),
            edge.services.informers[0].subscribe(self._service_changed),
            *edge.services.subscribe(lambda key: self.queue.add(key) if key == SERVICE_KEY else None),
        ]

    def all_keys(self) -> list[Key]:
        """The Secret and the Service."""
        return [SECRET_KEY, SERVICE_KEY]

    def default_certificate(self) -> Checked:
        """The certificate for the names that have none."""
        found = self._edge.secrets.load(*SECRET_KEY)
        return self._checked_spare if isinstance(found, str) else found

    def need(self, is_needed: bool) -> None:
        """Says whether any Ingress is served."""
        if is_needed != self._is_needed:
            self._is_needed = is_needed
            self.put()
            for key in self.all_keys():
                self.queue.add(key)

    def put(self) -> None:
        """Brings the table up to date."""
        if self._is_needed:
            certificates = [self.default_certificate().certificate]
            # It counts as older than every Gateway that asks for the same ports.
            self._edge.table.put(Routes(_SOURCE, 0, fronts=_FRONTS, certificates=certificates))
        else:
            self._edge.table.remove(_SOURCE)

    def _secret_changed(self, old: ApiObject | None, new: ApiObject | None) -> None:
        if self._is_needed and key_of(latest(old, new)) == SECRET_KEY:
            if new is None:
                self._spare = _new_secret()
                self._checked_spare = check(self._spare)
            self.put()
            self.queue.add(SECRET_KEY)

    def _service_changed(self, old: ApiObject | None, new: ApiObject | None) -> None:
        """A user's Service of the same name may be gone."""
        if new is None and old is not None and key_of(old) == SERVICE_KEY:
            self.queue.add(SERVICE_KEY)

    async def reconcile(self, key: Key) -> ReconcileResult:
        """Stores the default certificate unless a user has, or keeps the Service."""
        edge = self._edge
        metadata = meta.ObjectMeta(namespace=key[0], name=key[1])
        try:
            if key == SECRET_KEY:
                await self._keep_secret()
            elif self._is_needed and edge.services.has_pool:
                await edge.services.keep(metadata, _FRONTS)
            else:
                await edge.services.remove(*key)
        except AlreadyExists as error:
            if key == SERVICE_KEY and (taken := edge.services.informers[0].get(*key)) is not None:
                self._recorder.record(
                    taken, "Warning", "NameTaken", f"Ingresses get no address: {error.message}"
                )
            elif key == SERVICE_KEY:
                raise
        return DONE

    async def _keep_secret(self) -> None:
        secret = self._edge.secrets.informer.get(*SECRET_KEY)
        if self._is_needed and secret is None:
            await self._edge.context.objects.create(self._spare)
        elif (
            self._is_needed
            and secret is not None
            and isinstance(why := self._edge.secrets.load(*SECRET_KEY), str)
        ):
            self._recorder.record(secret, "Warning", "InvalidCertificate", why)
