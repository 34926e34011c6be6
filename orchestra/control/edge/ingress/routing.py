"""Keeps the routes of each served Ingress in the table."""

import asyncio
from collections import Counter
from collections.abc import Callable, Iterable
from functools import partial
from typing import Any, Final

from orchestra.aio.long_work import compute_in_thread_if
from orchestra.aio.workqueue import WorkQueue
from orchestra.base.units import NS_PER_SECOND
from orchestra.control.controllers.framework.contract import DONE, Key, ReconcileResult, key_of
from orchestra.control.edge.context import Edge
from orchestra.control.edge.ingress.fronts import SECRET_KEY, FrontsReconciler
from orchestra.control.edge.ingress.status import StatusReconciler
from orchestra.control.edge.ingress.translation import (
    Facts,
    Problem,
    Translation,
    size_of,
    source_of,
    too_large,
    translate,
)
from orchestra.control.edge.tls_secrets import Checked
from orchestra.objects.kinds import INGRESS, INGRESS_CLASS, SERVICE
from orchestra.objects.network.ingress_classes import class_of, served_names
from orchestra.pb import networking
from orchestra.store.informer import latest

# An Ingress with more paths is translated in a thread, and so is one with patterns.
_SMALL: Final = 100
_PATTERNS: Final = ("/use-regex", "/rewrite-target")
# What an Ingress depends on: "service", "secret" or "host", a namespace, and a name.
_Need = tuple[str, str, str]


def _needs(ingress: networking.Ingress) -> tuple[_Need, ...]:
    spec = ingress.spec
    namespace = ingress.metadata.namespace
    backends = [path.backend for rule in spec.rules for path in rule.ingressRuleValue.http.paths]
    found = [
        *(("service", namespace, each.service.name) for each in (spec.defaultBackend, *backends)),
        *(("secret", *((namespace, tls.secretName) if tls.secretName else SECRET_KEY)) for tls in spec.tls),
        *(("host", namespace, rule.host) for rule in spec.rules),
    ]
    return tuple(need for need in dict.fromkeys(found) if need[2])


class RoutingReconciler:
    """Writes to no store, so that nothing but the translation comes between an Ingress and the nodes."""

    def __init__(self, edge: Edge, fronts: FrontsReconciler, status: StatusReconciler) -> None:
        self.queue: WorkQueue[Key] = WorkQueue(rng=edge.context.objects.rng)
        self._ingresses = edge.context.informers.of(INGRESS)
        self._classes = edge.context.informers.of(INGRESS_CLASS)
        self._services = edge.context.informers.of(SERVICE)
        self.informers = (self._ingresses, self._classes, self._services, edge.secrets.informer)
        self._edge = edge
        self._fronts = fronts
        self._status = status
        self._served_classes = served_names(self._classes.list())
        # For each served Ingress: what it needs, and the hosts that it has a usable certificate for.
        self._needs: dict[Key, tuple[_Need, ...]] = {}
        self._secures: dict[Key, frozenset[str]] = {}
        self._dependents: dict[_Need, dict[Key, None]] = {}
        # How many Ingresses of a namespace secure a host.
        self._secured: Counter[Key] = Counter()
        # The Ingresses that the table has to have before it is complete. After a crash it has some already.
        left = (source.split("/") for source in edge.table.sources("Ingress"))
        self._behind = dict.fromkeys(
            [*map(key_of, self._ingresses.list()), *((ns, name) for _, ns, name in left)]
        )
        self._working = 0
        self.caught_up = asyncio.Event()
        if not self._behind:
            self.caught_up.set()

    def subscribe(self) -> list[Callable[[], None]]:
        """Returns the functions that unsubscribe."""
        return [
            self._ingresses.subscribe(self._ingress_changed),
            self._classes.subscribe(self._class_changed),
            self._services.subscribe(partial(self._needed_changed, "service")),
            self._edge.secrets.informer.subscribe(partial(self._needed_changed, "secret")),
        ]

    def all_keys(self) -> list[Key]:
        """The Ingresses that the table lacks."""
        return list(self._behind)

    def _ingress_changed(self, old: networking.Ingress | None, new: networking.Ingress | None) -> None:
        if (
            old is None
            or new is None
            or old.spec != new.spec
            or old.metadata.annotations != new.metadata.annotations
        ):
            self.queue.add(key_of(latest(old, new)))

    def _class_changed(
        self, old: networking.IngressClass | None, new: networking.IngressClass | None
    ) -> None:
        served = served_names(self._classes.list())
        changed, self._served_classes = served ^ self._served_classes, served
        for ingress in self._ingresses.list() if changed else ():
            if class_of(ingress) in changed:
                self.queue.add(key_of(ingress))

    def _needed_changed(self, kind: str, old: Any | None, new: Any | None) -> None:
        if kind == "secret" or old is None or new is None or old.spec != new.spec:
            self._again(self._dependents.get((kind, *key_of(latest(old, new))), ()))

    def _again(self, keys: Iterable[Key]) -> None:
        for key in keys:
            self.queue.add(key)

    async def reconcile(self, key: Key) -> ReconcileResult:
        """Puts the Ingress's routes into the table, or removes them."""
        self._behind.pop(key, None)
        self._working += 1
        try:
            ingress = self._ingresses.get(*key)
            if ingress is not None and class_of(ingress) in self._served_classes:
                return await self._serve(key, ingress)
            self._edge.table.remove(source_of(*key))
            self._depend(key, None)
            self._secure(key, frozenset())
            self._status.release(key)
            return DONE
        finally:
            self._working -= 1
            self._fronts.need(bool(self._needs))
            if not self._behind and not self._working:
                self.caught_up.set()

    async def _serve(self, key: Key, ingress: networking.Ingress) -> ReconcileResult:
        translation = too_large(ingress)
        certificates = {}
        self._depend(key, _needs(ingress) if translation is None else ())
        if translation is None:
            certificates = await self._certificates(ingress)
            translation = await self._translate(key, ingress, certificates)
        self._edge.table.put(translation.routes)
        self._secure(key, translation.secured)
        now_ns = self._edge.context.clock.wall_ns()
        now = now_ns // NS_PER_SECOND
        usable = {name: each for name, each in certificates.items() if isinstance(each, Checked)}
        for name, certificate in usable.items():
            if why := certificate.why_invalid(now):
                message = f'The certificate of the Secret "{name or "/".join(SECRET_KEY)}" {why}'
                translation.problems.append(Problem("InvalidCertificate", message))
        self._status.serve(key, ingress, translation)
        change = min(filter(None, (each.next_change(now) for each in usable.values())), default=None)
        return DONE if change is None else ReconcileResult(change * NS_PER_SECOND - now_ns)

    async def _certificates(self, ingress: networking.Ingress) -> dict[str, Checked | str]:
        found: dict[str, Checked | str] = {}
        for name in dict.fromkeys(tls.secretName for tls in ingress.spec.tls):
            if found:
                await asyncio.sleep(0)
            namespace = ingress.metadata.namespace
            found[name] = (
                self._edge.secrets.load(namespace, name) if name else self._fronts.default_certificate()
            )
        return found

    async def _translate(
        self, key: Key, ingress: networking.Ingress, certificates: dict[str, Checked | str]
    ) -> Translation:
        services = {}
        secured = set()
        for kind, namespace, name in self._needs[key]:
            if kind == "service" and (service := self._services.get(namespace, name)) is not None:
                services[name] = service
            elif kind == "host" and self._secured[namespace, name] > (name in self._secures.get(key, ())):
                secured.add(name)
        is_long = size_of(ingress) > _SMALL or any(
            each.endswith(_PATTERNS) for each in ingress.metadata.annotations
        )
        return await compute_in_thread_if(
            is_long, partial(translate, ingress, Facts(services, certificates, secured)), "ingress"
        )

    def _depend(self, key: Key, needs: tuple[_Need, ...] | None) -> None:
        for need in self._needs.pop(key, ()):
            del self._dependents[need][key]
            if not self._dependents[need]:
                del self._dependents[need]
        if needs is not None:
            self._needs[key] = needs
            for need in needs:
                self._dependents.setdefault(need, {})[key] = None

    def _secure(self, key: Key, hosts: frozenset[str]) -> None:
        """Notes the hosts that an Ingress secures. The others of its namespace redirect there too."""
        before = self._secures.pop(key, frozenset())
        if hosts:
            self._secures[key] = hosts
        for host in sorted(before ^ hosts):
            place = key[0], host
            self._secured[place] += 1 if host in hosts else -1
            if self._secured[place] == (host in hosts):
                others = [
                    each
                    for each in self._dependents.get(("host", *place), ())
                    if each != key or host in before
                ]
                self._again(others)
                if not self.caught_up.is_set():
                    self._behind.update(dict.fromkeys(others))
            if not self._secured[place]:
                del self._secured[place]
