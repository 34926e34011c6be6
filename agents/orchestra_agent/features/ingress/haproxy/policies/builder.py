"""`BackendBuilder`: collects the directives of one HAProxy backend from the modules of this package."""

from collections.abc import Callable, Iterable
from enum import IntEnum, auto

from orchestra.features.ingress.model.route_templates import BACKEND_VARIABLES
from orchestra.pb import routes_v1_pb2 as routes
from orchestra_agent.features.ingress.haproxy.desired import namespace_of
from orchestra_agent.features.ingress.haproxy.spec import BackendSpec, EndpointTable, Line, Resource, section
from orchestra_agent.features.ingress.haproxy.templates import (
    compile_template,
    origin_assignments,
    storing_directive,
)


class Phase(IntEnum):
    """The order of a backend's directives, which follows the order in which nginx processes a request."""

    # Stores values of the unchanged request.
    VARIABLES = auto()
    # Checks the client's TLS certificate.
    CONNECTION = auto()
    # Responds to CORS preflight requests, which have no credentials.
    PREFLIGHT = auto()
    # The steps of the rule's script, which may respond without a check of access, as nginx's `return` does.
    SCRIPT = auto()
    # Limits on rates, connections and sizes.
    LIMITS = auto()
    # Source ranges, and the headers for which a request is denied.
    SOURCES = auto()
    # Authentication.
    ACCESS = auto()
    # The limits that count only admitted requests, and the late steps of the rule's script.
    LATE_LIMITS = auto()
    LATE_SCRIPT = auto()
    # The rule's `rewrites`.
    REWRITES = auto()
    # Changes the request and the response, before the rule's own filters do.
    HEADERS = auto()
    # The rule's filters, and its redirect or fixed response.
    FILTERS = auto()
    # Sees the request as it will be forwarded. Directives whose order does not matter belong here too.
    FORWARDING = auto()


class BackendBuilder:
    """The parts of one backend.

    `backend` is the reference to the Service that gets the requests. It is None if the proxy itself responds,
    as with a redirect. `front` is the port at which the requests arrive.
    """

    def __init__(self, rule: routes.Rule, backend: routes.Backend | None, front: routes.Front) -> None:
        self.rule = rule
        self.backend = backend
        self.front = front
        # See the fields of the same names in `BackendSpec`.
        self.server_arguments = ""
        self.tls_arguments = ""
        self.resources: set[Resource] = set()
        self.auxiliaries: list[BackendSpec] = []
        self.table: EndpointTable | None = None
        self._lines: dict[Phase, list[str]] = {}

    @property
    def namespace(self) -> str:
        """The namespace of the object that the rule comes from."""
        return namespace_of(self.rule.source)

    def add(self, phase: Phase, *lines: str) -> None:
        self._lines.setdefault(phase, []).extend(lines)

    def rewrite(self, phase: Phase, replacement: Callable[[str], Iterable[str]]) -> None:
        """Replaces each directive of a phase by a function's results for that directive."""
        self._lines[phase] = [new for line in self._lines.get(phase, ()) for new in replacement(line)]

    def template(self, template: str) -> str:
        """Returns a template as one escaped word in log-format syntax. Raises: UnservableRule."""
        constants = dict.fromkeys(BACKEND_VARIABLES, "")
        if self.backend is not None:
            constants = {"service_name": self.backend.service, "service_port": str(self.backend.port)}
        word, assignments = compile_template(template, constants)
        present = self._lines.setdefault(Phase.VARIABLES, [])
        present += [line for line in dict.fromkeys(map(Line.text, assignments)) if line not in present]
        return word

    def store(self, variable: str, template: str) -> str:
        """Returns the directive that puts a template's value into a variable. Raises: UnservableRule."""
        self.template(template)
        return storing_directive(variable, template)

    def build(self) -> BackendSpec:
        backend = self.backend
        text = section([line for phase in sorted(self._lines) for line in self._lines[phase]])
        return BackendSpec(
            section(origin_assignments(text)) + text,
            service=None if backend is None else (backend.namespace, backend.service, backend.port),
            protocol=routes.Backend.HTTP if backend is None else backend.protocol,
            server_arguments=self.server_arguments,
            tls_arguments=self.tls_arguments,
            resources=tuple(sorted(self.resources)),
            auxiliaries=tuple(self.auxiliaries),
            table=self.table,
        )
