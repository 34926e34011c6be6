"""Chooses the TLS certificate for each host of an Ingress."""

from collections.abc import Collection, Mapping

from orchestra.features.ingress.control.ingresses.problems import Warn
from orchestra.features.ingress.control.route_table import parent_wildcard
from orchestra.features.ingress.control.tls_secrets import CheckedCertificate
from orchestra.features.ingress.model.https import DEFAULT_CERTIFICATE_SECRET, requested_issuer
from orchestra.pb import networking
from orchestra.security.auth.default_roles import SYSTEM_NAMESPACE


def _only_requests_default(ingress: networking.Ingress, tls: networking.IngressTLS) -> bool:
    """Whether an entry only makes Orchestra issue the default certificate, as `certificate default` does.

    Such an entry must not compete with the certificates that other Ingresses have for the same hosts.
    """
    is_default = (
        ingress.metadata.namespace == SYSTEM_NAMESPACE and tls.secretName == DEFAULT_CERTIFICATE_SECRET
    )
    return is_default and not any(rule.ingressRuleValue.http.paths for rule in ingress.spec.rules)


def host_certificates(
    ingress: networking.Ingress,
    hosts: Collection[str],
    certificates: Mapping[str, CheckedCertificate | str],
    warn: Warn,
) -> dict[str, CheckedCertificate]:
    """Returns the certificate of each host that has one.

    `hosts` are the names for which the Ingress has rules, where "" stands for a rule without a host.
    `certificates` has for each secretName the validated certificate, or why there is none.

    As in ingress-nginx, a host that no entry of `spec.tls` lists gets the first certificate that is valid for
    it. The host "" gets that of the first entry without hosts. The proxy presents this certificate only to
    clients that request a name that it covers.
    """
    found: dict[str, CheckedCertificate] = {}
    usable: list[CheckedCertificate] = []
    without_hosts: list[CheckedCertificate] = []
    for tls in ingress.spec.tls:
        if _only_requests_default(ingress, tls):
            continue
        checked = certificates[tls.secretName]
        if isinstance(checked, str):
            # An annotation can ask Orchestra to issue the certificate. The controller that issues it then
            # reports any problem, so no warning is needed here.
            if not requested_issuer(ingress.metadata.annotations):
                warn("InvalidCertificate", f"{checked}. HTTPS uses the default certificate")
            continue
        if tls.secretName:
            usable.append(checked)
        if tls.secretName and not tls.hosts:
            without_hosts.append(checked)
        for host in tls.hosts:
            # An entry without a secretName uses the default certificate, if that is valid for the host.
            if tls.secretName or checked.covers(host):
                found.setdefault(host, checked)
            if tls.secretName and not checked.covers(host):
                why = f'The certificate of the Secret "{tls.secretName}" is not valid for {host}'
                warn("InvalidCertificate", why)
    for host in hosts:
        certificate = found.get(host) or found.get(parent_wildcard(host))
        if certificate is None and host:
            certificate = next((each for each in (*without_hosts, *usable) if each.covers(host)), None)
        elif certificate is None and without_hosts:
            certificate = without_hosts[0]
        if certificate is not None:
            found[host] = certificate
    if without_hosts and hosts and not found:
        # A certificate's name is the NAMESPACE/NAME of its Secret.
        secret = without_hosts[0].certificate.name.partition("/")[2]
        warn("InvalidCertificate", f'The certificate of the Secret "{secret}" is valid for none of the hosts')
    return found
