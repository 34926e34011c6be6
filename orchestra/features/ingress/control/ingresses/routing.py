"""Keeps the route table up to date with the Ingresses that Orchestra serves.

An Ingress is "served" if its IngressClass selects Orchestra's own ingress controller. It is translated again
when it or one of its dependencies changes, and the result also goes to the status reconciler.

The Ingresses of one namespace depend on each other through their hosts. For example, all of them redirect a
host from HTTP to HTTPS if one has a certificate for it.
"""

import asyncio
from collections.abc import Callable, Iterable, Iterator, Sequence, Set
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from orchestra.aio.long_work import compute_in_thread_if
from orchestra.aio.workqueue import WorkQueue
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.framework.contract import DONE, Key, ReconcileResult, key_of
from orchestra.features.ingress.control.context import Edge
from orchestra.features.ingress.control.ingresses.fronts import SECRET_KEY, FrontsReconciler
from orchestra.features.ingress.control.ingresses.host_facts import (
    FactKind,
    HostFact,
    HostFactIndex,
    fact_hosts,
)
from orchestra.features.ingress.control.ingresses.problems import Problem
from orchestra.features.ingress.control.ingresses.status import IngressStatusReconciler
from orchestra.features.ingress.control.ingresses.traefik_objects import TraefikObjects
from orchestra.features.ingress.control.ingresses.translation import (
    IngressDependencies,
    Translation,
    refuse_if_too_large,
    size_of,
    source_of,
    translate,
)
from orchestra.features.ingress.control.tls_secrets import CheckedCertificate
from orchestra.features.ingress.model.annotations.global_settings import CONFIG_MAP_KEY
from orchestra.features.ingress.model.exposing import is_made_by_up
from orchestra.informers import Informers, latest
from orchestra.objects.kinds import CONFIG_MAP, INGRESS, INGRESS_CLASS, NAMESPACE, SERVICE, Kind, ObjectT
from orchestra.objects.network.ingress_classes import class_of, served_names
from orchestra.pb import core, custom, networking

# An Ingress with more paths or more TLS hosts than this is translated in a thread.
_INLINE_PATHS_MAX: Final = 100
# So is an Ingress with an annotation or a global setting that ends like this, for its regular expressions.
_REGEX_ANNOTATION_SUFFIXES: Final = (
    "/use-regex",
    "/rewrite-target",
    "-snippet",
    ".middlewares",
    ".pathmatcher",
)
# (the kind's singular name, namespace, name). For Traefik's objects it is (the kind, "", an identifier), and
# with the identifier "" it stands for the kind's definition.
Dependency = tuple[str, str, str]


def _dependencies_of(ingress: networking.Ingress) -> tuple[Dependency, ...]:
    """Returns the Services, Secrets and hosts in an Ingress's spec. A host counts as the kind "host"."""
    spec = ingress.spec
    namespace = ingress.metadata.namespace
    backends = [path.backend for rule in spec.rules for path in rule.ingressRuleValue.http.paths]
    dependencies = [("service", namespace, each.service.name) for each in (spec.defaultBackend, *backends)]
    for tls in spec.tls:
        # An entry without a secretName uses the cluster's default certificate.
        secret_key = (namespace, tls.secretName) if tls.secretName else SECRET_KEY
        dependencies.append(("secret", *secret_key))
    named = [(kind, namespace, name) for kind, namespace, name in dependencies if name]
    return tuple(dict.fromkeys([*named, *(("host", namespace, host) for host in fact_hosts(ingress))]))


class _RecordingLookup:
    """Serves one translation, which may use it from a thread. It reads from informers that already exist."""

    def __init__(self, informers: Informers, traefik: TraefikObjects) -> None:
        self._informers = informers
        self._traefik = traefik
        # The result of each look-up, by kind, namespace and name.
        self._results: dict[tuple[Kind, str, str], object] = {}
        self._traefik_results: dict[tuple[str, str], object] = {}

    def get(self, kind: Kind[ObjectT], namespace: str, name: str) -> ObjectT | None:
        found = self._informers.find(kind, namespace, name)
        self._results.setdefault((kind, namespace, name), found)
        return found

    def get_traefik(self, kind: str, identifier: str) -> Sequence[custom.CustomObject] | None:
        """Returns Traefik's objects with an identifier, or None if their kind is not installed."""
        found = self._traefik.get(kind, identifier)
        self._traefik_results.setdefault((kind, identifier), found)
        return found

    def dependencies(self) -> Iterator[Dependency]:
        """Yields each object that was asked for, whether it exists or not."""
        yield from ((kind.singular, namespace, name) for kind, namespace, name in self._results)
        for kind, identifier in self._traefik_results:
            yield kind, "", identifier
            yield kind, "", ""

    def is_outdated(self) -> bool:
        """Whether one of these objects has changed since it was asked for."""
        if any(self._traefik.get(*key) != found for key, found in self._traefik_results.items()):
            return True
        return any(self._informers.find(*key) != found for key, found in self._results.items())


class RoutingReconciler:
    """Reconciles Ingresses into the route table. It never writes to the store, so no write delays a route."""

    def __init__(
        self, edge: Edge, fronts: FrontsReconciler, status: IngressStatusReconciler, traefik: TraefikObjects
    ) -> None:
        self.queue: WorkQueue[Key] = WorkQueue(rng=edge.context.rng)
        self._ingresses = edge.context.informers.of(INGRESS)
        self._classes = edge.context.informers.of(INGRESS_CLASS)
        self._services = edge.context.informers.of(SERVICE)
        self._config_maps = edge.context.informers.of(CONFIG_MAP)
        self._namespaces = edge.context.informers.of(NAMESPACE)
        self.informers = (
            self._ingresses,
            self._classes,
            self._services,
            self._config_maps,
            self._namespaces,
            edge.secrets.informer,
        )
        self._edge = edge
        self._fronts = fronts
        self._status = status
        self._traefik = traefik
        traefik.on_change = self._traefik_object_changed
        # The names of the IngressClasses whose Ingresses are served. "" stands for Ingresses without a class.
        self._served_classes = served_names(self._classes.list())
        # The dependencies of each served Ingress. Its keys are exactly the served Ingresses.
        self._dependencies: dict[Key, tuple[Dependency, ...]] = {}
        self._host_facts = HostFactIndex()
        self._joint_updates = _JointUpdates()
        # The reverse of `_dependencies`. The inner dictionaries serve as ordered sets.
        self._dependents: dict[Dependency, dict[Key, None]] = {}
        # The Ingresses that must be reconciled before `caught_up` is set. At first these are all that exist,
        # and those in the table: after a crash of this controller, it may have routes of deleted Ingresses.
        in_table = (source.split("/") for source in edge.table.sources("Ingress"))
        self._initial_keys = dict.fromkeys(
            [*map(key_of, self._ingresses.list()), *((ns, name) for _, ns, name in in_table)]
        )
        self._running_reconciles = 0
        # Set once `_initial_keys` is empty and no reconcile runs. Only then do the proxies get the ports 80
        # and 443, so that they never answer from an incomplete table. Status writes wait for it too.
        self.caught_up = asyncio.Event()
        if not self._initial_keys:
            self.caught_up.set()

    def subscribe(self) -> list[Callable[[], None]]:
        return [
            self._ingresses.subscribe(self._ingress_changed),
            self._classes.subscribe(self._class_changed),
            self._services.subscribe(self._service_changed),
            self._edge.secrets.informer.subscribe(self._secret_changed),
            self._config_maps.subscribe(self._config_map_changed),
            self._namespaces.subscribe(self._namespace_changed, replays=False),
        ]

    def all_keys(self) -> list[Key]:
        """Returns the Ingresses that have to be reconciled before `caught_up` is set."""
        return list(self._initial_keys)

    def _ingress_changed(self, old: networking.Ingress | None, new: networking.Ingress | None) -> None:
        if (
            old is None
            or new is None
            or old.spec != new.spec
            or old.metadata.annotations != new.metadata.annotations
            # A rule that `orchestra up` has generated has a lower precedence than one that a user wrote.
            or is_made_by_up(old) != is_made_by_up(new)
        ):
            key = key_of(latest(old, new))
            self.queue.add(key)
            # A main Ingress depends on its canaries.
            self._enqueue(self._dependents.get((INGRESS.singular, *key), ()))

    def _class_changed(
        self, old: networking.IngressClass | None, new: networking.IngressClass | None
    ) -> None:
        served = served_names(self._classes.list())
        changed = served ^ self._served_classes
        self._served_classes = served
        if not changed:
            return
        for ingress in self._ingresses.list():
            if class_of(ingress) in changed:
                self.queue.add(key_of(ingress))

    def _service_changed(self, old: core.Service | None, new: core.Service | None) -> None:
        if (
            old is None
            or new is None
            or old.spec != new.spec
            or old.metadata.annotations != new.metadata.annotations
        ):
            self._enqueue(self._dependents.get(("service", *key_of(latest(old, new))), ()))

    def _secret_changed(self, old: core.Secret | None, new: core.Secret | None) -> None:
        self._enqueue(self._dependents.get(("secret", *key_of(latest(old, new))), ()))

    def _config_map_changed(self, old: core.ConfigMap | None, new: core.ConfigMap | None) -> None:
        self._enqueue(self._dependents.get((CONFIG_MAP.singular, *key_of(latest(old, new))), ()))

    def _namespace_changed(self, old: core.Namespace | None, new: core.Namespace | None) -> None:
        # Which Middleware a reference means can depend on which namespaces exist.
        if old is None or new is None:
            self._enqueue(self._dependents.get((NAMESPACE.singular, "", latest(old, new).metadata.name), ()))

    def _traefik_object_changed(self, kind: str, identifier: str) -> None:
        self._enqueue(self._dependents.get((kind, "", identifier), ()))

    def _enqueue(self, keys: Iterable[Key]) -> None:
        for key in keys:
            self.queue.add(key)

    async def reconcile(self, key: Key) -> ReconcileResult:
        """Puts the Ingress's routes into the table, or removes them."""
        self._initial_keys.pop(key, None)
        self._running_reconciles += 1
        self._joint_updates.reconcile_started(key)
        try:
            ingress = self._ingresses.get(*key)
            if ingress is not None and class_of(ingress) in self._served_classes:
                return await self._serve(key, ingress)
            self._set_dependencies(key, None)
            self._set_host_facts(key, frozenset())
            self._joint_updates.apply(key, partial(self._remove, key))
            return DONE
        finally:
            self._running_reconciles -= 1
            self._joint_updates.reconcile_finished(key)
            self._fronts.set_needed(is_needed=bool(self._dependencies))
            if not self._initial_keys and not self._running_reconciles:
                self.caught_up.set()

    def _put(self, key: Key, ingress: networking.Ingress, translation: Translation) -> None:
        self._edge.table.put(translation.routes)
        self._status.track(key, ingress, translation)

    def _remove(self, key: Key) -> None:
        self._edge.table.remove(source_of(*key))
        self._status.untrack(key)

    async def _serve(self, key: Key, ingress: networking.Ingress) -> ReconcileResult:
        """Translates an Ingress into the table, and requeues it for when a certificate's validity changes."""
        translation = refuse_if_too_large(ingress)
        certificates = {}
        dependencies = _dependencies_of(ingress) if translation is None else ()
        self._set_dependencies(key, dependencies)
        if translation is None:
            certificates = await self._load_certificates(ingress)
            lookup = _RecordingLookup(self._edge.context.informers, self._traefik)
            facts = self._host_facts.of_others(key, fact_hosts(ingress))
            translation = await self._translate(key, ingress, certificates, facts, lookup)
            # Only the translation shows which objects the annotations name. One may have changed meanwhile.
            self._set_dependencies(key, tuple(dict.fromkeys((*dependencies, *lookup.dependencies()))))
            has_dropped_facts = not self._host_facts.of_ingress(key) <= translation.host_facts
            # A fact that this Ingress drops may have been dropped by its other contributors meanwhile.
            if lookup.is_outdated() or has_dropped_facts:
                self.queue.add(key)
        self._set_host_facts(key, translation.host_facts)
        now_ns = self._edge.context.clock.wall_ns()
        now = now_ns // NS_PER_SECOND
        usable = {name: each for name, each in certificates.items() if isinstance(each, CheckedCertificate)}
        for name, certificate in usable.items():
            if why := certificate.why_invalid(now):
                message = f'The certificate of the Secret "{name or "/".join(SECRET_KEY)}" {why}'
                translation.problems.append(Problem("InvalidCertificate", message))
        self._joint_updates.apply(key, partial(self._put, key, ingress, translation))
        change_at = min(
            filter(None, (each.next_validity_change(now) for each in usable.values())), default=None
        )
        if change_at is None:
            return DONE
        return ReconcileResult(requeue_after_ns=change_at * NS_PER_SECOND - now_ns)

    async def _load_certificates(self, ingress: networking.Ingress) -> dict[str, CheckedCertificate | str]:
        """Returns the certificate for each secretName, or why it has none."""
        found: dict[str, CheckedCertificate | str] = {}
        for name in dict.fromkeys(tls.secretName for tls in ingress.spec.tls):
            if found:
                # Validating a Secret takes time, so yield to the event loop between two of them.
                await asyncio.sleep(0)
            namespace = ingress.metadata.namespace
            found[name] = (
                self._edge.secrets.load(namespace, name) if name else self._fronts.default_certificate()
            )
        return found

    async def _translate(
        self,
        key: Key,
        ingress: networking.Ingress,
        certificates: dict[str, CheckedCertificate | str],
        facts: Set[HostFact],
        lookup: _RecordingLookup,
    ) -> Translation:
        services = {}
        for kind, namespace, name in self._dependencies[key]:
            service = self._services.get(namespace, name) if kind == "service" else None
            if service is not None:
                services[name] = service
        config_map = self._config_maps.get(*CONFIG_MAP_KEY)
        settings = config_map.data if config_map is not None else {}
        is_slow = (
            size_of(ingress) > _INLINE_PATHS_MAX
            or any(
                each.lower().endswith(_REGEX_ANNOTATION_SUFFIXES)
                for each in (*ingress.metadata.annotations, *settings)
            )
            or any(fact.kind is not FactKind.SECURED for fact in facts)
        )
        return await compute_in_thread_if(
            is_slow,
            partial(translate, ingress, IngressDependencies(services, certificates, facts, lookup)),
            queue_name="ingress",
        )

    def _set_dependencies(self, key: Key, dependencies: tuple[Dependency, ...] | None) -> None:
        """Replaces the dependencies of an Ingress. None means that the Ingress is not served."""
        for dependency in self._dependencies.pop(key, ()):
            del self._dependents[dependency][key]
            if not self._dependents[dependency]:
                del self._dependents[dependency]
        if dependencies is not None:
            self._dependencies[key] = dependencies
            for dependency in dependencies:
                self._dependents.setdefault(dependency, {})[key] = None

    def _set_host_facts(self, key: Key, facts: Set[HostFact]) -> None:
        """Records an Ingress's facts, and requeues the other Ingresses whose routes depend on them."""
        changed = self._host_facts.of_ingress(key) ^ facts
        # An alias or a pattern that only some Ingresses of a host have could bypass a protected path.
        joint_hosts = {fact.host for fact in changed if fact.kind in (FactKind.ALIAS, FactKind.PATTERNS)}
        for host in sorted(self._host_facts.replace(key, facts)):
            affected = [each for each in self._dependents.get(("host", key[0], host), ()) if each != key]
            self._enqueue(affected)
            if host in joint_hosts:
                self._joint_updates.wait_for(affected)
            if not self.caught_up.is_set():
                self._initial_keys.update(dict.fromkeys(affected))


@dataclass(slots=True)
class _Batch:
    """The state of one namespace whose results are held back."""

    # The Ingresses that have to be reconciled again, and those among them whose reconcile has started. An
    # Ingress is in both sets if it has become outdated again during that reconcile.
    outdated: set[Key] = field(default_factory=set)
    running: set[Key] = field(default_factory=set)
    # For each Ingress, the function that makes its latest result take effect.
    updates: dict[Key, Callable[[], None]] = field(default_factory=dict)


class _JointUpdates:
    """The held-back results of all namespaces.

    If an Ingress gets an alias, the other Ingresses of its host have to be translated again. Until then, the
    alias would have that Ingress's open paths without the protected paths of the others. So a namespace's
    results are held back while one of its Ingresses is outdated in this way.
    """

    def __init__(self) -> None:
        self._batches: dict[str, _Batch] = {}

    def wait_for(self, keys: Iterable[Key]) -> None:
        """Holds back the results of these Ingresses' namespace until each has been reconciled again."""
        for key in keys:
            self._batches.setdefault(key[0], _Batch()).outdated.add(key)

    def reconcile_started(self, key: Key) -> None:
        """Call it before the Ingress's dependencies are read."""
        batch = self._batches.get(key[0])
        if batch is not None and key in batch.outdated:
            batch.outdated.remove(key)
            batch.running.add(key)

    def apply(self, key: Key, update: Callable[[], None]) -> None:
        """Calls `update` at once, or later together with the other updates of the Ingress's namespace."""
        batch = self._batches.get(key[0])
        if batch is None:
            update()
        else:
            batch.updates[key] = update

    def reconcile_finished(self, key: Key) -> None:
        """Applies the namespace's updates if this was the last reconcile that they waited for."""
        batch = self._batches.get(key[0])
        if batch is None:
            return
        batch.running.discard(key)
        if not batch.outdated and not batch.running:
            del self._batches[key[0]]
            for update in batch.updates.values():
                update()
