"""Implements `orchestra dashboard publish` and `unpublish`, which serve the dashboard under a host name.

The dashboard is published by an ordinary Ingress and a Service in kube-system, which
`features/sign_in/model/dashboard.py` describes. The certificate, the test request and the advice about DNS
are those of `orchestra expose --host`.
"""

import contextlib
import re
from collections.abc import Mapping
from typing import Any, Final

from orchestra.base.errors import AlreadyExists, Forbidden, NotFound, OrchestraError, UsageError
from orchestra.cli.command import Command
from orchestra.cli.flags import Flag
from orchestra.cli.session import Session
from orchestra.features.ingress.commands.expose_advice import advice_lines, problem_line
from orchestra.features.ingress.commands.expose_host import parse_hosts_and_paths, with_routes
from orchestra.features.ingress.model import https
from orchestra.features.ingress.model.annotations.access_logs import ROUTE_KINDS
from orchestra.features.ingress.model.exposing import IngressRoute, routes_of
from orchestra.features.ingress.waiting import RouteCheck, wait_for_route
from orchestra.features.sign_in.model.dashboard import (
    CALLBACK_PATH,
    DASHBOARD_KEY,
    URL_ANNOTATION,
    dashboard_url,
)
from orchestra.objects.kinds import INGRESS, SERVICE
from orchestra.objects.network.ingress_classes import OWN_CLASS
from orchestra.objects.network.sign_in import asks_for_sign_in
from orchestra.pb import core, meta, networking
from orchestra.security.auth.model import UNSECURED

_NAMESPACE, _NAME = DASHBOARD_KEY
# The port of the Service `kubernetes`, whose endpoints are the running masters.
_API_PORT: Final = 443
_MASTERS: Final = "kubernetes.default.svc"
# The masters send this status for the dashboard's page. Any other comes from something else.
_OK: Final = 200


def _parse_address(session: Session) -> tuple[str, int]:
    """Returns the host of the argument, and its port or 0. Raises: UsageError."""
    if len(session.arguments) != 1:
        raise UsageError("one host name must be specified: dashboard publish dash.example.com")
    ((host, path),) = parse_hosts_and_paths(session.arguments, "", session.options.certificate)
    if path != "/" or "*" in host:
        raise UsageError("the dashboard needs a host name of its own, without a path or a wildcard")
    found = re.search(r":(\d+)/*$", session.arguments[0].strip())
    if found and not 0 < int(found[1]) < 65536:
        raise UsageError(f"{found[1]} is no port")
    return host, int(found[1]) if found else 0


async def _write_service(session: Session) -> None:
    spec = core.ServiceSpec(
        type="ExternalName", externalName=_MASTERS, ports=[core.ServicePort(name="https", port=_API_PORT)]
    )
    metadata = meta.ObjectMeta(namespace=_NAMESPACE, name=_NAME)
    try:
        await session.client.create(core.Service(metadata=metadata, spec=spec))
    except AlreadyExists:
        if (await session.client.get(SERVICE, *DASHBOARD_KEY)).spec.externalName != _MASTERS:
            raise OrchestraError(
                f"the service {_NAMESPACE}/{_NAME} exists, and does not lead to the masters: delete it"
            ) from None


async def _write_objects(session: Session, route: IngressRoute, port: int) -> networking.Ingress:
    """Creates the Service and the Ingress, or gives the Ingress this host in place of its earlier one."""
    metadata = meta.ObjectMeta(namespace=_NAMESPACE, name=_NAME)
    ingress = networking.Ingress(metadata=metadata)
    for each in (await session.client.list(INGRESS, "")).items:
        if (each.metadata.namespace, each.metadata.name) == DASHBOARD_KEY:
            ingress = each
        elif any(other.host == route.host for other in routes_of(each)):
            raise OrchestraError(
                f"the ingress {each.metadata.namespace}/{each.metadata.name} uses {route.host}, and its "
                "pages could read the dashboard's tokens: choose a host name that nothing else uses"
            )
    has_same_host = [rule.host for rule in ingress.spec.rules] == [route.host]
    if not has_same_host:
        ingress.spec.Clear()
        ingress.metadata.annotations.pop(https.CERTIFICATE, None)
    if port or not has_same_host or not dashboard_url(ingress):
        ingress.metadata.annotations[URL_ANNOTATION] = route.url(port or 443)
    ingress.spec.ingressClassName = OWN_CLASS
    ingress = with_routes(ingress, [route], _API_PORT, session.options.certificate, others=())
    await _write_service(session)
    if not ingress.metadata.resourceVersion:
        return await session.client.create(ingress)
    # The controllers write the status and an annotation meanwhile, which is no reason to fail.
    ingress.metadata.ClearField("resourceVersion")
    return await session.client.update(ingress)


async def _publish(session: Session) -> int:
    host, port = _parse_address(session)
    client = session.client
    if (await client.whoami()).name == UNSECURED.name:
        raise OrchestraError(
            "this cluster has no access control, so its dashboard cannot be published: "
            "run `orchestra cluster secure` first"
        )
    route = IngressRoute(host, "/", _NAME, has_tls=True)
    ingress = await _write_objects(session, route, port)
    outcome = await wait_for_route(client, ingress, route, session.options.timeout)
    if not outcome.addresses:
        session.warn(
            f"error: the ingress {_NAMESPACE}/{_NAME} is stored, but is not served: {outcome.why_not}"
        )
        return 1
    if not port:
        # A proxy that cannot listen on port 443, as on a cluster that does not run as root, has another port.
        patch = {"metadata": {"annotations": {URL_ANNOTATION: route.url(outcome.port)}}}
        await client.patch(INGRESS, *DASHBOARD_KEY, patch, type="merge")
    ingress = await client.get(INGRESS, *DASHBOARD_KEY)
    if not outcome.why_not and outcome.status != _OK:
        outcome = outcome._replace(why_not=f"the response has the status {outcome.status}")
    await _print_advice(session, ingress, route, outcome)
    if outcome.why_not:
        problem = problem_line(ingress, route, outcome).partition(": ")[2] or outcome.why_not
        session.warn(f"error: {problem}\nThe Ingress stays in place. Repeat this command to check it again.")
        return 1
    return 0


async def _print_advice(
    session: Session, ingress: networking.Ingress, route: IngressRoute, outcome: RouteCheck
) -> None:
    url = dashboard_url(ingress)
    session.print_line(f"The dashboard {'will answer' if outcome.why_not else 'answers'} at  {url}")
    # The first of these lines has the URL again.
    _, *lines = advice_lines(ingress, route, _API_PORT, outcome)
    for line in lines:
        session.print_line(line)
    if url != route.url(outcome.port):
        session.print_line(f"  The URL's port has to be forwarded to port {outcome.port} of that address.")
    session.print_line(f"To sign in with your own credentials:  orchestra dashboard --url={url}")
    # A user who may not read the sign-in setting cannot change it either, and needs no advice about it.
    with contextlib.suppress(Forbidden):
        if not (await session.client.sign_in_status(checks=False)).providers:
            session.print_line("To let a team sign in through a provider:  orchestra sign-in enable --help")
    session.print_line(f"Register this redirect URI with the provider:  {url}{CALLBACK_PATH}")


async def _unpublish(session: Session) -> int:
    session.reject_arguments()
    client = session.client
    with contextlib.suppress(NotFound):
        if (await client.get(SERVICE, *DASHBOARD_KEY)).spec.externalName == _MASTERS:
            await client.delete(SERVICE, *DASHBOARD_KEY)
    try:
        await client.delete(INGRESS, *DASHBOARD_KEY)
    except NotFound:
        session.print_line("The dashboard is not published.")
        return 0
    session.print_line("The dashboard is unpublished. `orchestra dashboard` still opens it.")
    await _warn_of_protected_routes(session)
    return 0


async def _warn_of_protected_routes(session: Session) -> None:
    """Names the routes that require sign-in, which cannot be served without a published dashboard."""
    for kind, (group, resource) in ROUTE_KINDS.items():
        try:
            routes = (await session.client.list(f"{resource}.{group}", "")).items
        except Forbidden:
            session.warn(
                f"warning: you may not list all {resource}. Any with sign-in are not served any more"
            )
            continue
        for route in routes:
            metadata = _metadata_of(route)
            if asks_for_sign_in(metadata.annotations):
                session.warn(
                    f"warning: the {kind.lower()} {metadata.namespace}/{metadata.name} is not served any "
                    "more, because its users sign in at the dashboard's host"
                )


def _metadata_of(route: networking.Ingress | Mapping[str, Any]) -> meta.ObjectMeta:
    """Returns a route's name and annotations. The client returns a Gateway API route as parsed JSON."""
    if isinstance(route, networking.Ingress):
        return route.metadata
    fields = route["metadata"]
    return meta.ObjectMeta(
        namespace=fields["namespace"], name=fields["name"], annotations=fields.get("annotations")
    )


COMMANDS = (
    Command(
        "dashboard publish",
        "Serve the dashboard under a host name with HTTPS, through the cluster's own proxy. For a public "
        "name, this accepts the terms of service of the ACME authority. The exit status is 1 until the "
        "dashboard answers there.",
        "HOST[:PORT] [options]",
        (
            Flag(
                "certificate",
                "The certificate's issuer (default: cluster for private host names, and otherwise acme).",
                choices=(https.ACME, https.AUTO, https.CLUSTER),
            ),
            Flag("timeout", "How long to wait until the host name responds.", type="duration", default=60.0),
        ),
        """
        orchestra dashboard publish dash.example.com
        # Behind a router that forwards its port 8443 to port 443 of a node
        orchestra dashboard publish dash.home.arpa:8443
        """,
        _publish,
    ),
    Command(
        "dashboard unpublish",
        "Stop serving the dashboard under its host name. Applications that require sign-in stop too.",
        "[options]",
        (),
        "orchestra dashboard unpublish",
        _unpublish,
    ),
)
