"""Tells the user of `orchestra expose --host` where the application answers, and what is left to do."""

import asyncio
from collections.abc import Iterator, Sequence
from ipaddress import ip_address

from orchestra.base.addresses import host_port, is_loopback
from orchestra.cli.session import Session
from orchestra.client.waiting.routes import NO_ANSWER, NO_CERTIFICATE, NO_CONTROLLER, Outcome, wait_for_route
from orchestra.objects.kinds import INGRESS
from orchestra.objects.network import https
from orchestra.objects.network.exposing import Route, failed_certificate, issuer_of, port_of
from orchestra.objects.network.ingress_classes import class_of
from orchestra.objects.validation.addresses import ip_problem
from orchestra.pb import networking

_ADDRESSES_MAX = 3


def _where_to_point(addresses: Sequence[str], *, is_local: bool, is_public: bool) -> str:
    where = ", ".join(["127.0.0.1"] if is_local else addresses[:_ADDRESSES_MAX])
    where = "one of " * ("," in where) + where
    if is_local or not is_public:
        return f"{where} in your DNS or in /etc/hosts"
    if not ip_problem(addresses[0]) and not ip_address(addresses[0]).is_global:
        return f"a public address that forwards the ports 80 and 443 to {where}"
    return f"{where} in public DNS"


def advice(ingress: networking.Ingress, route: Route, port: int, outcome: Outcome) -> Iterator[str]:
    """Yields the lines about a route of an Ingress that has an address. `port` is the Service's."""
    its = ingress.metadata
    host = route.host
    issuer = issuer_of(ingress, route.host)
    is_local = is_loopback(host_port(outcome.addresses[0], 0))
    has_failed = outcome.why_not == NO_CERTIFICATE and failed_certificate(ingress, host) is not None
    url = route._replace(has_tls=not has_failed).url(port_of(ingress, has_tls=not has_failed))
    yield f"{its.name} {'will answer' if outcome.why_not and not has_failed else 'answers'} at  {url}"
    if not https.is_in_domain(host, "localhost"):
        where = _where_to_point(outcome.addresses, is_local=is_local, is_public=issuer == https.ACME)
        yield f"  The name has to point to {where}."
    elif not is_local:
        yield f"  Browsers look for that name on their own computer, and not at {outcome.addresses[0]}."
    if issuer == https.CLUSTER and not has_failed:
        yield "  The cluster signs its certificate. `orchestra certificate root` prints the root to trust."
    elif issuer == https.ACME:
        yield "  The cluster asks an ACME authority for its certificate, and accepts its terms of service."
    if issuer == https.ACME and outcome.why_not:
        yield (
            "  That authority cannot reach a cluster on this computer: add --certificate=cluster."
            if is_local
            else "  That authority has to reach the name at port 80 from the internet."
        )
    if outcome.why_not == NO_CERTIFICATE:
        yield f"  `orchestra certificate list -n {its.namespace}` shows how its certificate stands."
    elif outcome.why_not == NO_ANSWER:
        asking = f"orchestra can-reach -n {its.namespace} proxy svc/{route.service} {port}"
        yield f"  `{asking}` says whether a network policy is in the way."


def complaint(ingress: networking.Ingress, route: Route, outcome: Outcome) -> str:
    """Returns the error or the warning about a route of an Ingress that has an address, or ""."""
    if outcome.why_not == NO_CERTIFICATE:
        if (failed := failed_certificate(ingress, route.host)) is None:
            return ""
        if failed.next:
            return f"warning: {route.host} has no certificate yet, and is tried again: {failed.problem}"
        return f"error: {route.host} gets no certificate: {failed.problem}"
    return outcome.why_not and f"warning: {route.host} does not answer yet: {outcome.why_not}"


async def advise(session: Session, ingress: networking.Ingress, routes: Sequence[Route], port: int) -> int:
    """Waits for the routes, prints their addresses, and returns the command's exit code."""
    client = session.client
    its = ingress.metadata
    seconds = session.options.timeout
    say = session.hint if session.options.output else session.say
    now = asyncio.get_running_loop().time
    end = now() + seconds

    async def outcome_of(route: Route) -> Outcome:
        called = route._replace(host=route.host.replace("*", "www"))
        secure = await wait_for_route(client, ingress, called, seconds)
        if secure.why_not != NO_CERTIFICATE:
            return secure
        # HTTP works without a certificate.
        plain = await wait_for_route(client, ingress, called._replace(has_tls=False), end - now())
        return plain if plain.why_not else secure

    outcomes = await asyncio.gather(*map(outcome_of, routes))
    if unserved := next((each.why_not for each in outcomes if not each.addresses), ""):
        # Another controller may need longer, or may write no address at all.
        has_failed = unserved != NO_CONTROLLER
        if not has_failed and class_of(ingress):
            unserved += f' (its class is "{class_of(ingress)}")'
        session.warn(
            f"{'error' if has_failed else 'warning'}: the ingress {its.name} is stored, but is not served"
            f"{' yet' * (not has_failed)}: {unserved}"
        )
        return int(has_failed)
    ingress = await client.get(INGRESS, its.namespace, its.name)
    code = 0
    for route, outcome in zip(routes, outcomes, strict=True):
        say("\n".join(advice(ingress, route, port, outcome)))
        if said := complaint(ingress, route, outcome):
            session.warn(said)
            code |= said.startswith("error")
    return code
