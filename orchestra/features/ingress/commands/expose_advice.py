"""The last step of `orchestra expose --host`: probes the new URLs, and prints what the user still has to do.

The user may have to create a DNS record, or to trust the cluster's root certificate.
"""

import asyncio
from collections.abc import Iterator, Sequence
from ipaddress import ip_address

from orchestra.base.addresses import host_port, is_loopback
from orchestra.cli.session import Session
from orchestra.features.ingress.model import https
from orchestra.features.ingress.model.exposing import IngressRoute, failed_certificate, issuer_of, port_of
from orchestra.features.ingress.waiting import (
    NO_ANSWER,
    NO_CERTIFICATE,
    NO_CONTROLLER,
    RouteCheck,
    wait_for_route,
)
from orchestra.objects.kinds import INGRESS
from orchestra.objects.network.ingress_classes import class_of
from orchestra.objects.network.private_hosts import is_in_domain
from orchestra.objects.validation.addresses import ip_problem
from orchestra.pb import networking

# A message names at most this many addresses.
_ADDRESSES_MAX = 3


def _describe_dns_target(addresses: Sequence[str], *, is_local: bool, is_public: bool) -> str:
    """Describes the DNS record that a host name needs, to complete "The name has to point to ...".

    `is_local` means that the cluster runs on this computer, and `is_public` that the certificate's issuer has
    to reach the host from the internet.
    """
    target = ", ".join(["127.0.0.1"] if is_local else addresses[:_ADDRESSES_MAX])
    if "," in target:
        target = f"one of {target}"
    if is_local or not is_public:
        return f"{target} in your DNS or in /etc/hosts"
    # An Ingress's status may also hold host names.
    is_ip_address = not ip_problem(addresses[0])
    if is_ip_address and not ip_address(addresses[0]).is_global:
        return f"a public address that forwards the ports 80 and 443 to {target}"
    return f"{target} in public DNS"


def _http_challenge_advice(*, is_local: bool) -> str:
    """Says what an ACME authority needs. Only administrators can read whether a host is in a DNS zone."""
    condition = "  Unless the name is in a zone of `orchestra certificate dns`, that authority"
    if is_local:
        return f"{condition} cannot reach a cluster on this computer: add --certificate=cluster."
    return f"{condition} has to reach it at port 80 from the internet."


def advice_lines(
    ingress: networking.Ingress, route: IngressRoute, port: int, outcome: RouteCheck
) -> Iterator[str]:
    """Yields the route's URL and the advice for it. `port` is the Service's port.

    The Ingress must have an address.
    """
    metadata = ingress.metadata
    host = route.host
    issuer = issuer_of(ingress, route.host)
    # `is_loopback` expects HOST:PORT, so a dummy port is added.
    is_local = is_loopback(host_port(outcome.addresses[0], 0))
    # If issuing the host's certificate has failed, the HTTP URL is shown instead of the HTTPS one.
    has_failed = outcome.why_not == NO_CERTIFICATE and failed_certificate(ingress, host) is not None
    url = route._replace(has_tls=not has_failed).url(port_of(ingress, has_tls=not has_failed))
    yield f"{metadata.name} {'will answer' if outcome.why_not and not has_failed else 'answers'} at  {url}"
    if not is_in_domain(host, "localhost"):
        target = _describe_dns_target(outcome.addresses, is_local=is_local, is_public=issuer == https.ACME)
        yield f"  The name has to point to {target}."
    elif not is_local:
        yield f"  Browsers look for that name on their own computer, and not at {outcome.addresses[0]}."
    if issuer == https.CLUSTER and not has_failed:
        yield "  The cluster signs its certificate. `orchestra certificate root` prints the root to trust."
    elif issuer == https.ACME:
        yield "  The cluster asks an ACME authority for its certificate, and accepts its terms of service."
    if issuer == https.ACME and outcome.why_not:
        yield (
            "  That authority validates a wildcard through DNS: see `orchestra certificate dns --help`."
            if host.startswith("*.")
            else _http_challenge_advice(is_local=is_local)
        )
    if outcome.why_not == NO_CERTIFICATE:
        yield f"  `orchestra certificate list -n {metadata.namespace}` shows the state of its certificate."
    elif outcome.why_not == NO_ANSWER:
        command = f"orchestra can-reach -n {metadata.namespace} proxy svc/{route.service} {port}"
        yield f"  `{command}` shows whether a network policy blocks it."


def problem_line(ingress: networking.Ingress, route: IngressRoute, outcome: RouteCheck) -> str:
    """Returns an error or a warning for a route that does not work, or "" if there is nothing to report."""
    if outcome.why_not == NO_CERTIFICATE:
        certificate = failed_certificate(ingress, route.host)
        if certificate is None:
            # The certificate is still being issued.
            return ""
        # `next` is the time of the next attempt, or 0 if there will be none.
        if certificate.next:
            return f"warning: {route.host} has no certificate yet, and is tried again: {certificate.problem}"
        return f"error: {route.host} gets no certificate: {certificate.problem}"
    return f"warning: {route.host} does not answer yet: {outcome.why_not}" if outcome.why_not else ""


async def wait_and_advise(
    session: Session, ingress: networking.Ingress, routes: Sequence[IngressRoute], port: int
) -> int:
    """Waits for the routes, prints their addresses, and returns the command's exit code."""
    client = session.client
    metadata = ingress.metadata
    timeout_seconds = session.options.timeout
    # With -o, standard output is reserved for the objects.
    print_advice = session.hint if session.options.output else session.print_line
    now = asyncio.get_running_loop().time
    deadline = now() + timeout_seconds

    async def probe(route: IngressRoute) -> RouteCheck:
        # A wildcard host is probed with one name that it matches.
        probe_route = route._replace(host=route.host.replace("*", "www"))
        https_outcome = await wait_for_route(client, ingress, probe_route, timeout_seconds)
        if https_outcome.why_not != NO_CERTIFICATE:
            return https_outcome
        # While there is no certificate, plain HTTP shows whether the application has a problem too.
        http_outcome = await wait_for_route(
            client, ingress, probe_route._replace(has_tls=False), deadline - now()
        )
        return http_outcome if http_outcome.why_not else https_outcome

    outcomes = await asyncio.gather(*map(probe, routes))
    if unserved_reason := next((each.why_not for each in outcomes if not each.addresses), ""):
        # The Ingress has no address. The reason is the message of its Warning Events, or else NO_CONTROLLER.
        # NO_CONTROLLER is only a warning, because a third-party controller may be slow or publish no address.
        if unserved_reason != NO_CONTROLLER:
            session.warn(
                f"error: the ingress {metadata.name} is stored, but is not served: {unserved_reason}"
            )
            return 1
        if class_of(ingress):
            unserved_reason += f' (its class is "{class_of(ingress)}")'
        session.warn(
            f"warning: the ingress {metadata.name} is stored, but is not served yet: {unserved_reason}"
        )
        return 0
    ingress = await client.get(INGRESS, metadata.namespace, metadata.name)
    exit_code = 0
    for route, outcome in zip(routes, outcomes, strict=True):
        print_advice("\n".join(advice_lines(ingress, route, port, outcome)))
        if line := problem_line(ingress, route, outcome):
            session.warn(line)
            if line.startswith("error"):
                exit_code = 1
    return exit_code
