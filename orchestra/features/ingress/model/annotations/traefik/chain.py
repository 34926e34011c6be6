"""`Chain`: collects what an Ingress's middlewares do, in their order, as fields of one routing rule.

Traefik runs middlewares in any order. The proxy has fixed phases:

    1. the early steps of the script, and its input headers
    2. the early limits
    3. the "checks": source ranges, basic authentication, and external authentication
    4. the late limits
    5. the late steps of the script
    6. the rewrites of the path, and the script's request headers

Each middleware goes into the phase that matches its place among the checks. Where no phase gives the same
result, it raises Unusable. One difference is accepted, because it concerns only refused requests: a request
that a check or a limit refuses may get another middleware's refusal, security headers, or CORS preflight
response. It never gets the error page or the custom headers of a middleware that follows that check.
"""

from orchestra.features.ingress.model.annotations.reader import AnnotationReader
from orchestra.features.ingress.model.annotations.settings import IngressSettings
from orchestra.features.ingress.model.route_scripts import GROUP_PREFIX, OWN_PREFIX
from orchestra.pb import routes_v1_pb2 as routes


class Chain:
    """The state while the middlewares are applied one by one. "Current" is the one that is being applied."""

    def __init__(self, reader: AnnotationReader, settings: IngressSettings) -> None:
        self.reader = reader
        self.settings = settings
        self.rule = settings.rule
        # It is kept apart from the script of the Ingress's snippets until `finish`.
        self.script = routes.Script()
        # The position of the current middleware, from 0.
        self.position = 0
        # Whether any later middleware is a check, and whether one is an authentication.
        self.check_follows = False
        self.authentication_follows = False
        # Whether an earlier middleware is a check, is an authentication, and changes the path.
        self.check_precedes = False
        self.authentication_precedes = False
        self.has_changed_path = False
        # The request headers that earlier middlewares set, by their names in lower case. The value is "" for
        # a removed header, and None if it depends on the request. A name that ends with `*` is a prefix.
        self.changed_headers: dict[str, str | None] = {}

    @property
    def is_late(self) -> bool:
        """Whether the current middleware's steps have to run after the checks and the limits."""
        return (self.rule.HasField("access") or self.rule.HasField("limits")) and not self.check_follows

    def variable(self, purpose: str) -> str:
        """Returns the name of a script's variable that only the current middleware uses."""
        return f"{OWN_PREFIX}traefik_{self.position}_{purpose}"

    def add_steps(self, *steps: routes.Step) -> None:
        """Appends steps of the current middleware."""
        (self.script.late_steps if self.is_late else self.script.steps).extend(steps)

    def add_response_edits(self, edits: list[routes.HeaderEdit]) -> None:
        """Adds the current middleware's edits. A response passes the middlewares in the reverse order."""
        for edit in reversed(edits):
            self.script.response_headers.insert(0, edit)

    def changes_header(self, name: str) -> bool:
        """Whether an earlier middleware sets or removes a request header."""
        name = name.lower()
        return any(
            name == each or (each.endswith("*") and name.startswith(each[:-1]))
            for each in self.changed_headers
        )

    def finish(self) -> None:
        """Puts the script into the rule."""
        if self.script.ByteSize():
            # These steps come first, so that a snippet's `break` cannot skip them.
            self.script.MergeFrom(self.rule.script)
            self.rule.script.CopyFrom(self.script)


def assign(variable: str, template: str = "1") -> routes.Step:
    """Returns the step that sets a variable."""
    return routes.Step(assignment=routes.Step.Assignment(variable=variable, value=template))


def when(condition: routes.Condition, *steps: routes.Step) -> routes.Step:
    """Returns the step that runs other steps if a condition holds."""
    return routes.Step(branch=routes.Step.Branch(condition=condition, steps=steps))


def equal(subject: str, other: str, *, negated: bool = False) -> routes.Condition:
    """Returns the condition that two templates have the same value."""
    return routes.Condition(subject=subject, equals=other, negated=negated)


def respond(status: int, text: str = "") -> routes.Step:
    """Returns the step with which the proxy responds. `text` is a template for the Location or the body."""
    return routes.Step(response=routes.Step.Response(status=status, text=text))


def group_of_condition(number: int) -> str:
    """Returns the template for a group of the pattern that a script has tested last."""
    return f"${{{GROUP_PREFIX}{number}}}"
