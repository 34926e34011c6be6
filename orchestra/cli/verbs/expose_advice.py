"""Tells the user of `orchestra expose --host` where the application answers, and what is left to do."""

import asyncio
from collections.abc import Iterator, Sequence

from orchestra.base.addresses import host_port, is_loopback
from orchestra.cli.session import Session
from orchestra.client.waiting.routes import NO_CERTIFICATE, NO_CONTROLLER, Outcome, wait_for_route
from orchestra.objects.kinds import INGRESS
from orchestra.objects.network import https
from orchestra.objects.network.exposing import Route, port_of
from orchestra.pb import networking

_ADDRESSES_MAX = 3


def issuer_of(ingress: networking.Ingress, host: str) -> str:
    """Returns ACME or CLUSTER, or "" if the user brings the host's certificate."""
    asked = ingress.metadata.annotations.get(https.CERTIFICATE, "")
    if asked == https.AUTO:
        return https.CLUSTER if https.is_at_home(host) else https.ACME
    return asked


def advice(ingress: networking.Ingress, route: Route, outcome: Outcome) -> Iterator[str]:
    """Yields the lines about a route of an Ingress that has an address."""
    its, host, issuer = ingress.metadata, route.host, issuer_of(ingress, route.host)
    is_local = is_loopback(host_port(outcome.addresses[0], 0))
    url = route.url(port_of(ingress, has_tls=True))
    yield f"{its.name} {'will answer' if outcome.why_not else 'answers'} at  {url}"
    if not https.is_in_domain(host, "localhost"):
        where = ", ".join(["127.0.0.1"] if is_local else outcome.addresses[:_ADDRESSES_MAX])
        table = "public DNS" if issuer == https.ACME else "your DNS or in /etc/hosts"
        yield f"  The name has to point to {'one of ' * (',' in where)}{where} in {table}."
    elif not is_local:
        yield f"  Browsers look for that name on their own computer, and not at {outcome.addresses[0]}."
    if issuer == https.CLUSTER:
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
        yield f"  `orchestra describe ingress -n {its.namespace} {its.name}` shows its certificate."


async def advise(session: Session, ingress: networking.Ingress, routes: Sequence[Route]) -> int:
    """Waits for the routes, prints their addresses, and returns the command's exit code."""
    client, its, seconds = session.client, ingress.metadata, session.options.timeout
    say = session.hint if session.options.output else session.say

    async def outcome_of(route: Route) -> Outcome:
        called = route._replace(host=route.host.replace("*", "www"))
        if issuer_of(ingress, route.host) != https.ACME:
            return await wait_for_route(client, ingress, called, seconds)
        # The certificate cannot come before the user has pointed the name to the cluster.
        plain = await wait_for_route(client, ingress, called._replace(has_tls=False), seconds)
        return plain if plain.why_not else await wait_for_route(client, ingress, called, 0)

    outcomes = await asyncio.gather(*map(outcome_of, routes))
    if unserved := next((each.why_not for each in outcomes if not each.addresses), ""):
        # Another controller may need longer, or may write no address at all.
        has_failed = unserved != NO_CONTROLLER
        session.warn(
            f"{'error' if has_failed else 'warning'}: the ingress {its.name} is stored, but is not served"
            f"{' yet' * (not has_failed)}: {unserved}"
        )
        return int(has_failed)
    ingress = await client.get(INGRESS, its.namespace, its.name)
    for route, outcome in zip(routes, outcomes, strict=True):
        say("\n".join(advice(ingress, route, outcome)))
        if outcome.why_not not in ("", NO_CERTIFICATE):
            session.warn(f"warning: {route.host} does not answer yet: {outcome.why_not}")
    return 0
