"""The fuzz targets for the ingress proxy: from users' objects, or from a master's messages, to HAProxy's files.

`test_targets.py` runs them with fixed seeds, and `scripts/fuzz` searches further. The same inputs reach a real
HAProxy in `tests/integration/features/ingress/haproxy/test_generated_objects.py`.
"""

import json
from collections.abc import Iterable
from dataclasses import replace

from orchestra.features.ingress.model.annotations.parsing import messages_for_author
from orchestra.features.ingress.model.annotations.reader import NGINX_PREFIX
from orchestra.features.ingress.model.annotations.snippets import reading  # noqa: F401
from orchestra.features.ingress.model.annotations.traefik.names import PREFIX as TRAEFIK_PREFIX
from orchestra.pb import agent_v1_pb2 as wire
from orchestra.pb import custom, networking
from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.desired import DesiredConfig, FrontListener
from orchestra_agent.features.ingress.haproxy.files import render_files
from orchestra_agent.features.ingress.haproxy.plan import ProxyPlan, ProxyPlanner

# The product imports these lazily, and the fuzzer would then not instrument them.
from orchestra_agent.features.ingress.haproxy.scripts import host_scripts, rule_scripts  # noqa: F401
from orchestra_agent.features.ingress.haproxy.state import advance_state, fresh_state
from orchestra_agent.features.ingress.route_entries import RouteEntries
from tests.unit.features.ingress.control.ingresses.translating import translate_all
from tests.unit.features.ingress.control.leader import ingress, service
from tests.unit.fuzz.ingress_proxy import messages, syntax
from tests.unit.fuzz.ingress_proxy.choices import Choices
from tests.unit.fuzz.ingress_proxy.http_routes import route_hosts
from tests.unit.fuzz.ingress_proxy.tenants import SERVER, administrator_objects, tenant_objects

FRONTS = (routes.Front(name="nodes/80", port=80), routes.Front(name="nodes/443", port=443, tls=True))
BYSTANDER_HOST = "bystander.test"
_BYSTANDER = "Ingress/bystander/plain"
# The field of `Access` that enforces each annotation or type of Middleware.
_ENFORCING_FIELDS = {
    "auth-secret": "basic",
    "auth-url": "external",
    "auth-tls-secret": "client_certificates",
    "allowlist-source-range": "sources",
    "whitelist-source-range": "sources",
    "denylist-source-range": "sources",
    "basicAuth": "basic",
    "forwardAuth": "external",
    "ipAllowList": "sources",
    "ipWhiteList": "sources",
}


def bystander_objects() -> list:
    """Returns an Ingress without annotations and its Service, in a namespace of their own."""
    return [service("web", "bystander"), ingress("plain", f"{BYSTANDER_HOST}/ web", namespace="bystander")]


def desired_config(entries: Iterable[routes.Piece]) -> DesiredConfig:
    """Returns what an agent serves after it has received these entries. Each Service has one endpoint."""
    received = RouteEntries()
    orders = [{"object": {"route": each.SerializeToString()}} for each in entries]
    received.handle(wire.Orders(orders=orders))
    return DesiredConfig(
        listeners={
            name: FrontListener(it, (("127.0.0.1", it.port),)) for name, it in received.fronts.items()
        },
        hosts=received.hosts,
        certificates=received.certificates,
        endpoints=dict.fromkeys(received.backends, frozenset([("192.0.2.1", 8080)])),
    )


def ingress_objects(data: bytes) -> ProxyPlan:
    """A tenant's Ingresses and HTTPRoute, beside the Ingress of a bystander."""
    choices = Choices(data)
    others = [*administrator_objects(choices), *bystander_objects()]
    own = tenant_objects(choices, "tenant", foreign_host=BYSTANDER_HOST)
    before = desired_config(translate_all(*others, fronts=FRONTS)[0])
    entries, _ = translate_all(*others, *own, fronts=FRONTS)
    if choices.chance(30):
        entries += (routes.Piece(host=each) for each in route_hosts(choices, "route.test", FRONTS[0].name))
    desired = desired_config(entries)
    plan = _checked_plan(choices, desired)
    # The master has accepted these rules, so the agent has to serve them.
    assert choices.awkward_percent or not unexpected_refusals(plan.refused), plan.refused
    for each in own:
        if isinstance(each, networking.Ingress):
            messages_for_author(each)
            _check_access(each, own, desired, has_open_paths="no-auth-locations" in others[0].data)
    # As in Traefik, a priority may take an unprotected path from an older Ingress of the same host.
    if not any(f"{TRAEFIK_PREFIX}router.priority" in each.metadata.annotations for each in own):
        _check_bystander(before, desired, plan)
    return plan


def route_messages(data: bytes) -> ProxyPlan:
    """The agent alone, which must trust no text of the master's."""
    choices = Choices(data)
    return _checked_plan(choices, desired_config(generated_entries(choices, ["tenant.test"])))


def unexpected_refusals(refused: dict[str, str]) -> dict[str, str]:
    """Returns the agent's refusals, except for those of valid annotations that contradict each other."""
    conflicts = ("an older Ingress or Gateway decides", "a backend without TLS has no certificate")
    return {source: why for source, why in refused.items() if not why.startswith(conflicts)}


def generated_entries(choices: Choices, domains: Iterable[str]) -> list[routes.Piece]:
    """Returns the fronts with any options, a certificate, and hosts in each domain."""
    options = messages.filled(choices, routes.ProxyOptions(), percent=choices.one_of((0, 20)))
    return [
        *(
            routes.Piece(front={"name": it.name, "port": it.port, "tls": it.tls, "options": options})
            for it in FRONTS
        ),
        routes.Piece(certificate={"name": "tenant/tls", "pem": SERVER.chain + SERVER.key_pem}),
        *(routes.Piece(host=host) for domain in domains for host in messages.hosts(choices, domain)),
    ]


def _checked_plan(choices: Choices, desired: DesiredConfig) -> ProxyPlan:
    """Returns the plan, after checking its files, and the commands that would add its content at run time."""
    if choices.chance(20):
        desired = replace(desired, scale_to_zero_ports=frozenset(desired.endpoints))
    plan = ProxyPlanner().plan(desired, {})
    state = fresh_state(plan)
    syntax.check_files(render_files(state, "stamp", choices.one_of(((2, 4), (2, 6), (3, 0), (3, 2)))))
    emptied = replace(
        state,
        slots={key: slot._replace(enabled={}) for key, slot in state.slots.items()},
        entries={},
        crt_lists={name: [] for name in state.crt_lists},
        pems={},
    )
    _, change = advance_state(emptied, plan)
    for command in (*change.preparing, *change.switching):
        syntax.check_command(command.text)
    return plan


def _required_fields(made: networking.Ingress, objects: list) -> set[str]:
    """Returns the fields of `Access` that an Ingress's annotations and Middlewares ask for."""
    annotations = made.metadata.annotations
    asked = [name for name in _ENFORCING_FIELDS if annotations.get(f"{NGINX_PREFIX}/{name}", "").strip()]
    references = annotations.get(f"{TRAEFIK_PREFIX}router.middlewares", "").split(",")
    for each in objects:
        reference = f"{each.metadata.namespace}-{each.metadata.name}@kubernetescrd"
        if isinstance(each, custom.CustomObject) and reference in references:
            asked += json.loads(each.content)["spec"]
    return {_ENFORCING_FIELDS[name] for name in asked if name in _ENFORCING_FIELDS}


def _check_access(
    made: networking.Ingress, objects: list, desired: DesiredConfig, *, has_open_paths: bool
) -> None:
    """Asserts that whatever forwards the Ingress's requests enforces all of its restrictions.

    `has_open_paths` means that an administrator has exempted some paths from authentication.
    """
    required = _required_fields(made, objects) - ({"basic", "external"} if has_open_paths else set())
    source = f"Ingress/{made.metadata.namespace}/{made.metadata.name}"
    for host in desired.hosts.values():
        for forwarder in (*host.rules, host.stream):
            if forwarder.source == source and forwarder.backends:
                enforced = {field.name for field, _ in forwarder.access.ListFields()}
                assert required <= enforced, (required - enforced, made.metadata.annotations)


def _check_bystander(before: DesiredConfig, after: DesiredConfig, plan: ProxyPlan) -> None:
    """Asserts that the tenant has changed neither the bystander's rules nor its host's TLS settings."""
    assert _BYSTANDER not in plan.refused or _BYSTANDER in ProxyPlanner().plan(before, {}).refused
    for key, old in before.hosts.items():
        new = after.hosts[key]
        assert [rule for rule in new.rules if rule.source == _BYSTANDER] == list(old.rules)
        assert (new.tls, new.stream) == (old.tls, old.stream)


TARGETS = {
    target.__name__: (target, [b"\0", b"\1", b"\2", b"\3"]) for target in (ingress_objects, route_messages)
}
