"""Turns the route table's updates into those for the away nodes, and warns of the keys that they lack."""

from collections.abc import Container, Hashable, Iterable, Iterator, Mapping
from functools import cached_property

from orchestra.control.controllers.framework.contract import ControllerContext
from orchestra.control.home.tracker import Home
from orchestra.control.scheduling.formatting import as_sentence
from orchestra.features.ingress.control.away_routes import SharedKey, away_table, gateway_routes
from orchestra.features.ingress.control.tls_secrets import CheckedCertificate, check_tls_secret
from orchestra.features.ingress.model.https import PLACEHOLDER_HOST
from orchestra.objects.generic.exposed import Route
from orchestra.objects.kinds import INGRESS, NODE, ApiObject
from orchestra.objects.names import HOME_LABEL
from orchestra.objects.nodes import is_marked_as_master
from orchestra.objects.problems.problem import Problem, Severity
from orchestra.pb import agent_v1_pb2 as agent
from orchestra.pb import core
from orchestra.pb import routes_v1_pb2 as routes
from orchestra.security.pki.certificates import self_signed
from orchestra.security.pki.keys import new_key

# Encoded updates by their outbox keys.
Updates = Mapping[Hashable, bytes]


def _encoded(piece: routes.Piece) -> bytes:
    order = agent.Order(object=agent.OrderedObject(route=piece.SerializeToString(deterministic=True)))
    return agent.Orders(orders=[order]).SerializeToString()


class AwayFeed:
    def __init__(self, context: ControllerContext, home: Home) -> None:
        self._home = home
        self._informers = context.informers
        self._recorder = context.recorder("ingress-controller")
        self._pieces: dict[bytes, routes.Piece] = {}
        # By PEM.
        self._checked: dict[bytes, CheckedCertificate] = {}
        # What has been reported for each node.
        self._shared_keys: dict[str, set[SharedKey]] = {}

    def is_restricted(self, name: str) -> bool:
        """Whether a node gets no secrets of private names. A master's machine has all Secrets anyway."""
        node = self._informers.find(NODE, "", name) if name in self._home.away else None
        return node is not None and not is_marked_as_master(node)

    def updates_for(self, node: str, table: Updates) -> dict[Hashable, bytes]:
        """Returns the whole table for a restricted node, in the same order."""
        pieces = self._decoded(table)
        hosts = {key: each.host for key, each in pieces.items() if each.HasField("host")}
        fronts = {each.front.name: each.front for each in pieces.values() if each.HasField("front")}
        certificates = {key: each.certificate for key, each in pieces.items() if each.HasField("certificate")}
        pems = {each.name: each.pem for each in certificates.values()}
        self._checked = {pem: self._checked.get(pem) or _check(pem) for pem in pems.values()}
        reduced = away_table(
            hosts.values(),
            fronts,
            pems,
            lambda certificate, host: self._checked[pems[certificate]].covers(host),
            self._home.away[node],
            self._home.policy,
        )
        updates = dict(table)
        updates.update(zip(hosts, (_encoded(routes.Piece(host=host)) for host in reduced.hosts), strict=True))
        for key, certificate in certificates.items():
            if certificate.name not in reduced.certificates:
                substitute = routes.Certificate(name=certificate.name, pem=self._substitute_pem)
                updates[key] = _encoded(routes.Piece(certificate=substitute))
        for shared in sorted(reduced.shared_keys - self._shared_keys.get(node, set())):
            self._warn(node, shared)
        self._shared_keys[node] = reduced.shared_keys
        return updates

    def problems(self, proxy_nodes: Container[str]) -> Iterator[Problem]:
        for node, keys in sorted(self._shared_keys.items()):
            if node in proxy_nodes and self.is_restricted(node):
                yield from {each.public_name: _problem(node, each) for each in sorted(keys)}.values()

    def gateway_routes(self, table: Updates, namespace: str) -> Iterable[Route]:
        return gateway_routes((each.host for each in self._decoded(table).values()), namespace)

    def _decoded(self, table: Updates) -> dict[Hashable, routes.Piece]:
        self._pieces = {each: self._pieces.get(each) or _decode(each) for each in table.values()}
        return {key: self._pieces[update] for key, update in table.items()}

    @cached_property
    def _substitute_pem(self) -> bytes:
        key = new_key()
        certificate = self_signed(name="Orchestra default certificate", key=key, host=PLACEHOLDER_HOST)
        return check_tls_secret(core.Secret(data={"tls.crt": certificate, "tls.key": key})).certificate.pem

    def _warn(self, node: str, shared: SharedKey) -> None:
        kind, namespace, name = shared.source.split("/", 2)
        ingress = self._informers.find(INGRESS, namespace, name) if kind == INGRESS.kind else None
        message = as_sentence(str(_problem(node, shared)))
        subjects: list[ApiObject | None] = [ingress, self._informers.find(NODE, "", node)]
        for about in filter(None, subjects):
            self._recorder.record(about, "Warning", "KeyStaysAtHome", message)


def _problem(node: str, shared: SharedKey) -> Problem:
    return Problem(
        f"exposure/shared-key/{node}/{shared.public_name}",
        Severity.PROBLEM,
        f"the public node {node} serves {shared.public_name} with a self-signed certificate, because the "
        f"private name {shared.private_name} has the same key",
        f"give one of them its own certificate, or run `orchestra label node {node} {HOME_LABEL}=true`",
    )


def _decode(update: bytes) -> routes.Piece:
    return routes.Piece.FromString(agent.Orders.FromString(update).orders[0].object.route)


def _check(pem: bytes) -> CheckedCertificate:
    return check_tls_secret(core.Secret(data={"tls.crt": pem, "tls.key": pem}))
