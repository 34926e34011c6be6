"""The strategy for Ingress."""

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

from orchestra.base.errors import Violation
from orchestra.objects import names
from orchestra.objects.docs.traffic import TRAFFIC_DOCS
from orchestra.objects.kinds import ENDPOINT_SLICE, SERVICE, ApiObject
from orchestra.objects.network.ingress_classes import CLASS_ANNOTATION
from orchestra.objects.network.proxy_targets import SERVICE_NAME_LABEL
from orchestra.objects.printers.ages import age
from orchestra.objects.printers.description import Description
from orchestra.objects.strategies.service import endpoints_text
from orchestra.objects.strategies.strategy import RelatedQuery, Strategy
from orchestra.objects.validation.addresses import ip_field_problem, ip_problem, ip_warnings
from orchestra.objects.validation.field_checks import check_not_empty, check_supported, with_paths
from orchestra.objects.validation.ports import validate_port_number
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import networking

if TYPE_CHECKING:
    from orchestra.pb import core, discovery

_PATH_TYPES = ("Exact", "ImplementationSpecific", "Prefix")
# The most host names in the HOSTS column.
_HOSTS_SHOWN = 3
# `related_queries` asks for the backend Services one by one, up to this number. Beyond it, it asks for all
# Services and EndpointSlices of the namespace.
_SERVICE_QUERIES_MAX = 8


class IngressStrategy(Strategy[networking.Ingress]):
    columns = ("NAME", "CLASS", "HOSTS", "ADDRESS", "PORTS", "AGE")
    docs = TRAFFIC_DOCS

    def validate(self, errors: FieldErrors, obj: networking.Ingress) -> None:
        spec = obj.spec
        if spec.HasField("defaultBackend"):
            _validate_backend(errors, spec.defaultBackend, "spec.defaultBackend")
        elif not spec.rules:
            errors.invalid("spec", None, "either `defaultBackend` or `rules` must be specified")
        for path, rule in with_paths("spec.rules", spec.rules):
            if rule.host:
                errors.check(
                    f"{path}.host", rule.host, lambda host: _ip_as_host_problem(host) or _host_problem(host)
                )
            if rule.ingressRuleValue.HasField("http"):
                check_not_empty(errors, f"{path}.http.paths", rule.ingressRuleValue.http.paths)
            for item_path, http_path in with_paths(f"{path}.http.paths", rule.ingressRuleValue.http.paths):
                _validate_http_path(errors, http_path, item_path)
        for path, tls in with_paths("spec.tls", spec.tls):
            for item_path, host in with_paths(f"{path}.hosts", tls.hosts):
                errors.check(item_path, host, _host_problem)
            if tls.secretName:
                errors.check(f"{path}.secretName", tls.secretName, names.dns_subdomain)
        errors.check_if_set("spec", spec, "ingressClassName", names.dns_subdomain)

    def validate_create(self, errors: FieldErrors, obj: networking.Ingress) -> None:
        annotated_class = obj.metadata.annotations.get(CLASS_ANNOTATION)
        if (
            annotated_class is not None
            and obj.spec.HasField("ingressClassName")
            and annotated_class != obj.spec.ingressClassName
        ):
            errors.invalid(
                f"annotations.{CLASS_ANNOTATION}",
                annotated_class,
                "must match `ingressClassName` when both are specified",
            )

    def validate_status_update(
        self, errors: FieldErrors, new: networking.Ingress, old: networking.Ingress
    ) -> None:
        for path, entry in with_paths("status.loadBalancer.ingress", new.status.loadBalancer.ingress):
            if entry.ip:
                errors.check(f"{path}.ip", entry.ip, ip_field_problem)
            if entry.hostname:
                errors.check(
                    f"{path}.hostname",
                    entry.hostname,
                    lambda host: _ip_as_host_problem(host) or names.dns_subdomain(host),
                )

    def warnings(self, obj: networking.Ingress) -> Iterator[Violation]:
        """Returns the warnings for a create."""
        if CLASS_ANNOTATION in obj.metadata.annotations and not obj.spec.HasField("ingressClassName"):
            yield Violation(
                "",
                f'annotation "{CLASS_ANNOTATION}" is deprecated, '
                "please use 'spec.ingressClassName' instead",
            )

    def update_warnings(self, new: networking.Ingress, old: networking.Ingress) -> tuple[Violation, ...]:
        # The warnings about annotations depend on the class, so the admission plugin `IngressWarnings` gives
        # them. The deprecation is not repeated in an update.
        return ()

    def status_warnings(self, obj: networking.Ingress) -> Iterator[Violation]:
        for index, ingress in enumerate(obj.status.loadBalancer.ingress):
            yield from ip_warnings(ingress.ip, f"status.loadBalancer.ingress[{index}]")

    def table_row(self, obj: networking.Ingress, now_ns: int) -> list[str]:
        return [
            obj.metadata.name,
            obj.spec.ingressClassName or "<none>",
            _hosts_text(obj.spec.rules),
            _addresses_text(obj),
            "80, 443" if obj.spec.tls else "80",
            age(obj.metadata, now_ns),
        ]

    def related_queries(self, obj: networking.Ingress) -> list[RelatedQuery]:
        namespace = obj.metadata.namespace
        paths = (path for rule in obj.spec.rules for path in rule.ingressRuleValue.http.paths)
        backends = (obj.spec.defaultBackend, *(path.backend for path in paths))
        services = sorted({backend.service.name for backend in backends} - {""})
        if len(services) > _SERVICE_QUERIES_MAX:
            return [RelatedQuery(SERVICE, namespace), RelatedQuery(ENDPOINT_SLICE, namespace)]
        return [
            *(RelatedQuery(SERVICE, namespace, fields=f"metadata.name={name}") for name in services),
            *(
                RelatedQuery(ENDPOINT_SLICE, namespace, labels=f"{SERVICE_NAME_LABEL}={name}")
                for name in services
            ),
        ]

    def describe(self, out: Description, obj: networking.Ingress, related: Sequence[ApiObject]) -> None:
        spec = obj.spec
        backends = _Backends(related)
        default = backends.text(spec.defaultBackend) if spec.HasField("defaultBackend") else "<default>"
        out.field("Name", obj.metadata.name)
        out.labels("Labels", obj.metadata.labels)
        out.field("Namespace", obj.metadata.namespace)
        out.field("Address", _addresses_text(obj))
        out.field("Ingress Class", spec.ingressClassName or "<none>")
        out.field("Default backend", default)
        if spec.tls:
            out.line("TLS:")
        for tls in spec.tls:
            what = f"{tls.secretName} terminates" if tls.secretName else "SNI routes"
            out.line(f"{what} {','.join(tls.hosts)}", level=1)
        out.line("Rules:")
        rules = [rule for rule in spec.rules if rule.ingressRuleValue.HasField("http")]
        out.table(("Host", "Path", "Backends"), [] if rules else [("*", "*", default)])
        for rule in rules:
            out.line(f"{rule.host or '*'}\t", level=1)
            for path in rule.ingressRuleValue.http.paths:
                out.line(f"\t{path.path} \t{backends.text(path.backend)}", level=2)
        out.annotations(obj.metadata.annotations)


class _Backends:
    """Formats the backends of an Ingress with their endpoints, from Services and EndpointSlices."""

    def __init__(self, related: Sequence[ApiObject]) -> None:
        self._services = {each.metadata.name: each for each in related if isinstance(each, SERVICE.message)}
        # By the name of their Service.
        self._slices: dict[str, list[discovery.EndpointSlice]] = {}
        for obj in related:
            if isinstance(obj, ENDPOINT_SLICE.message):
                self._slices.setdefault(obj.metadata.labels.get(SERVICE_NAME_LABEL, ""), []).append(obj)

    def text(self, backend: networking.IngressBackend) -> str:
        if not backend.HasField("service"):
            resource = backend.resource
            return f"APIGroup: {resource.apiGroup or '<none>'}, Kind: {resource.kind}, Name: {resource.name}"
        name = backend.service.name
        backend_port = backend.service.port
        if name not in self._services:
            endpoints = f'<error: services "{name}" not found>'
        elif name not in self._slices:
            endpoints = "<none>"
        else:
            # EndpointSlices identify a port by name, so look up the name for a port number.
            service_ports = self._services[name].spec.ports
            port_names = (port.name for port in service_ports if port.port == backend_port.number)
            endpoints = endpoints_text(self._slices[name], backend_port.name or next(port_names, ""))
        return f"{name}:{backend_port.number or backend_port.name} ({endpoints})"


def _addresses_text(ingress: networking.Ingress) -> str:
    return ",".join(sorted({each.ip or each.hostname for each in ingress.status.loadBalancer.ingress} - {""}))


def validate_object_reference(
    errors: FieldErrors,
    reference: "core.TypedLocalObjectReference | networking.IngressClassParametersReference",
    path: str,
) -> None:
    """Checks the apiGroup, kind and name in a reference to an object of any kind."""
    errors.check_if_set(path, reference, "apiGroup", names.dns_subdomain)
    errors.check_required(f"{path}.kind", reference.kind, names.path_segment)
    errors.check_required(f"{path}.name", reference.name, names.path_segment)


def _hosts_text(rules: Sequence[networking.IngressRule]) -> str:
    """Returns the HOSTS column. As in kubectl, `+ N more...` counts rules, including those without a host."""
    shown = [(index, rule.host) for index, rule in enumerate(rules) if rule.host][:_HOSTS_SHOWN]
    text = ",".join(host for _, host in shown) or "*"
    has_more = len(shown) == _HOSTS_SHOWN and shown[-1][0] < len(rules) - 1
    return f"{text} + {len(rules) - _HOSTS_SHOWN} more..." if has_more else text


def _ip_as_host_problem(text: str) -> str | None:
    """Rejects a host that is a valid IP address."""
    return None if ip_problem(text) else "must be a DNS name, not an IP address"


def _host_problem(text: str) -> str | None:
    if "*" not in text:
        return names.dns_subdomain(text)
    # Validate the rest of the name by replacing the wildcard with an ordinary label.
    if not text.startswith("*.") or names.dns_subdomain("a" + text[1:]):
        return "a wildcard DNS-1123 subdomain must start with '*.', followed by a valid DNS subdomain"
    return None


def _validate_http_path(errors: FieldErrors, http_path: networking.HTTPIngressPath, path: str) -> None:
    if not http_path.HasField("pathType"):
        errors.required(f"{path}.pathType", "pathType must be specified")
        return
    text = http_path.path
    is_literal = http_path.pathType in ("Exact", "Prefix")
    is_known = check_supported(errors, f"{path}.pathType", http_path.pathType, _PATH_TYPES)
    if is_known and (text or is_literal) and not text.startswith("/"):
        errors.invalid(f"{path}.path", text, "must be an absolute path")
    if is_literal:
        for part in ("//", "/./", "/../", "%2f", "%2F"):
            if part in text:
                errors.invalid(f"{path}.path", text, f"must not contain '{part}'")
        for end in ("/..", "/."):
            if text.endswith(end):
                errors.invalid(f"{path}.path", text, f"cannot end with '{end}'")
    _validate_backend(errors, http_path.backend, f"{path}.backend")


def _validate_backend(errors: FieldErrors, backend: networking.IngressBackend, path: str) -> None:
    if backend.HasField("resource") and backend.HasField("service"):
        errors.invalid(path, "", "cannot set both resource and service backends")
    elif backend.HasField("resource"):
        validate_object_reference(errors, backend.resource, f"{path}.resource")
    elif not backend.HasField("service"):
        errors.invalid(path, "", "resource or service backend is required")
    else:
        port = backend.service.port
        errors.check_required(f"{path}.service.name", backend.service.name, names.dns_label)
        if port.name and port.number:
            errors.invalid(path, "", "cannot set both port name & port number")
        elif port.name:
            errors.check(f"{path}.service.port.name", port.name, names.port_name)
        elif not port.number:
            errors.required(path, "port name or number is required")
        else:
            validate_port_number(errors, f"{path}.service.port.number", port.number)


STRATEGY = IngressStrategy()
