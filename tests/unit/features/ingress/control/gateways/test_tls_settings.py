"""BackendTLSPolicies, and a Gateway's certificates for and of clients."""

import pytest

from orchestra.features.ingress.model.route_revisions import unguard_rules
from orchestra.pb import routes_v1_pb2 as routes
from tests.unit.features.ingress.control.gateways.planning import HTTP, TO_WEB, Plans, https, said

# The master checks only the outer structure of a certificate. This is the DER of a sequence with one number.
CA = b"-----BEGIN CERTIFICATE-----\nMAMCAQE=\n-----END CERTIFICATE-----\n"
TRUSTED = "caCertificateRefs: [{group: '', kind: ConfigMap, name: ca}]"
VALID = {"Accepted": "True/Accepted", "ResolvedRefs": "True/ResolvedRefs"}


@pytest.fixture
def plans():
    made = Plans()
    made.gateway(HTTP)
    made.ca_file("ca", b"text around\n" + CA)
    made.route()
    return made


def add_policy(plans, name="p", validation=TRUSTED, section=""):
    target = f"{{group: '', kind: Service, name: web, sectionName: '{section}'}}"
    plans.put(
        "BackendTLSPolicy",
        name,
        f"{{targetRefs: [{target}], validation: {{hostname: {name}.test, {validation}}}}}",
    )


def backend(plans, front="a/g/80"):
    return unguard_rules(plans.hosts(front)[""]).rules[0].backends[0]


def verdicts(plans, name="p"):
    [ancestor] = plans.policy_status(name)["ancestors"]
    return said(ancestor["conditions"])


def test_a_backend_follows_its_policy_and_its_authority(plans):
    add_policy(plans)
    assert backend(plans).protocol == routes.Backend.HTTPS
    assert backend(plans).tls == routes.BackendTls(authorities=CA, server_name="p.test")
    assert verdicts(plans) == VALID
    plans.ca_file("ca", b"damaged")
    assert not backend(plans).service
    assert verdicts(plans) == {
        "Accepted": "False/NoValidCACertificate",
        "ResolvedRefs": "False/InvalidCACertificateRef",
    }
    assert plans.verdicts()["ResolvedRefs"] == "False/InvalidBackendTLSPolicy"
    plans.put("BackendTLSPolicy", "p", None)
    assert backend(plans) == routes.Backend(namespace="a", service="web", port=80, weight=1)


@pytest.mark.parametrize(
    ("validation", "accepted", "resolved"),
    [
        ("wellKnownCACertificates: System", "True/Accepted", "True/ResolvedRefs"),
        ("wellKnownCACertificates: example.com/own", "False/Invalid", "True/ResolvedRefs"),
        (TRUSTED.replace("ConfigMap", "Pod"), "False/NoValidCACertificate", "False/InvalidKind"),
        (
            TRUSTED.replace("[", "[{kind: Secret, name: none}, "),
            "True/Accepted",
            "False/InvalidCACertificateRef",
        ),
        (
            f"{TRUSTED}, subjectAltNames: [{{type: Hostname, hostname: b.test}}]",
            "True/Accepted",
            "True/ResolvedRefs",
        ),
        (
            f"{TRUSTED}, subjectAltNames: [{{type: URI, uri: 'spiffe://a/b'}}]",
            "False/Invalid",
            "True/ResolvedRefs",
        ),
    ],
)
def test_only_a_policy_that_can_be_enforced_lets_requests_through(plans, validation, accepted, resolved):
    add_policy(plans, validation=validation)
    assert verdicts(plans) == {"Accepted": accepted, "ResolvedRefs": resolved}
    assert bool(backend(plans).service) == accepted.startswith("True")


def test_precedence_of_policies(plans):
    add_policy(plans, "old")
    add_policy(plans, "young")
    add_policy(plans, "typo", section="mian")
    assert backend(plans).tls.server_name == "old.test"
    assert verdicts(plans, "young")["Accepted"] == "False/Conflicted"
    assert verdicts(plans, "typo")["Accepted"] == "False/TargetNotFound"
    add_policy(plans, "port", section="main")
    assert backend(plans).tls.server_name == "port.test"
    assert verdicts(plans, "old") == verdicts(plans, "port") == VALID


def test_a_policy_reports_the_gateways_of_its_routes_beside_other_controllers(plans):
    add_policy(plans)
    theirs = {"controllerName": "example.com/other", "ancestorRef": {"name": "x"}, "conditions": []}
    status = plans.policy_status("p", {"ancestors": [theirs]})
    assert [each["ancestorRef"]["name"] for each in status["ancestors"]] == ["x", "g"]
    plans.put("HTTPRoute", "r", None)
    assert plans.policy_status("p", status) == {"ancestors": [theirs]}


def test_each_gateway_presents_its_own_client_certificate(plans):
    add_policy(plans)
    plans.gateway(HTTP, name="own", more="tls: {backend: {clientCertificateRef: {name: client}}}")
    plans.route(TO_WEB, parent="{name: g}, {name: own}")
    assert (
        said(plans.gateway_status("own")["conditions"])["ResolvedRefs"] == "False/InvalidClientCertificateRef"
    )
    plans.secret("client", "client.test")
    assert said(plans.gateway_status("own")["conditions"])["ResolvedRefs"] == "True/ResolvedRefs"
    assert backend(plans, "a/own/80").tls.client_certificate == plans.secrets["a", "client"].certificate.pem
    assert not backend(plans).tls.client_certificate


@pytest.mark.parametrize(("mode", "server_name"), [("Terminate", "p.test"), ("Passthrough", "")])
def test_a_tls_route_follows_a_policy_only_if_its_listener_decrypts(plans, mode, server_name):
    add_policy(plans)
    plans.gateway(
        f"{{name: tls, port: 443, protocol: TLS, tls: {{mode: {mode}, certificateRefs: [{{name: tls}}]}}}}"
    )
    plans.route(kind="TLSRoute", hostnames="a.test")
    assert plans.hosts("a/g/443")["a.test"].stream.backends[0].tls.server_name == server_name


def test_clients_are_validated_by_port_and_also_at_listener_sets(plans):
    fallback = f"{{port: 8443, tls: {{validation: {{{TRUSTED}, mode: AllowInsecureFallback}}}}}}"
    frontend = f"{{default: {{validation: {{{TRUSTED}}}}}, perPort: [{fallback}, {{port: 9443, tls: {{}}}}]}}"
    listeners = [https(f"p{port}").replace("port: 443", f"port: {port}") for port in (8443, 9443)]
    plans.gateway(
        *listeners, more=f"tls: {{frontend: {frontend}}}, allowedListeners: {{namespaces: {{from: All}}}}"
    )
    plans.put("ListenerSet", "s", f"{{parentRef: {{name: g}}, listeners: [{https()}]}}")
    settings = {port: plans.hosts(f"a/g/{port}")[""].tls.client_certificates for port in (443, 8443, 9443)}
    assert settings[443].mode == routes.ClientCertificates.REQUIRED_IN_HANDSHAKE
    assert settings[8443].mode == routes.ClientCertificates.UNCHECKED
    assert [each.authorities for each in settings.values()] == [CA, CA, b""]
    assert (
        said(plans.gateway_status()["conditions"])["InsecureFrontendValidationMode"]
        == "True/ConfigurationChanged"
    )
    plans.ca_file("ca", b"")
    assert list(plans.fronts()) == ["a/g/9443"]
    conditions = said(plans.gateway_status()["listeners"][0]["conditions"])
    assert conditions["Accepted"] == "False/NoValidCACertificate"
    assert conditions["ResolvedRefs"] == "False/InvalidCACertificateRef"
