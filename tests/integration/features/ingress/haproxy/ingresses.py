"""Serves Ingress objects with the rig's HAProxy, through the real translation and route table."""

from orchestra.features.ingress.control.ingresses.problems import Problem
from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.desired import FrontListener, host_key
from tests.integration.features.ingress.haproxy.rig import PLAIN, SECURE, Rig
from tests.unit.features.ingress.control.ingresses.translating import translate_all


async def serve(rig: Rig, *objects, default_certificate: bytes = b"") -> list[Problem]:
    """Replaces all routes by those of the Ingresses among `objects`. Returns the master's and HAProxy's problems.

    The other objects are Secrets, ConfigMaps and Services. `rig.services(NAME)` gives default/NAME:80 an endpoint.
    """
    entries, problems = translate_all(*objects, fronts=(PLAIN, SECURE))
    fronts: list[routes.Front] = [each.front for each in entries if each.HasField("front")]
    certificates = {it.certificate.name: it.certificate.pem for it in entries if it.HasField("certificate")}
    if default_certificate:
        certificates["default"] = default_certificate
        next(each for each in fronts if each.tls).default_certificate = "default"
    refused = await rig.apply(
        listeners={f.name: FrontListener(f, (("127.0.0.1", rig.ports[f.name]),)) for f in fronts},
        hosts={host_key(each.host): each.host for each in entries if each.HasField("host")},
        certificates=certificates,
    )
    return problems + [Problem("RefusedByProxy", why) for why in refused.values()]
