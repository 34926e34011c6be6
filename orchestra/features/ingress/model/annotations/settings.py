"""`IngressSettings`: what the annotations of one Ingress ask for."""

from dataclasses import dataclass, field
from typing import NamedTuple

from orchestra.pb import routes_v1_pb2 as routes


class PortSettings(NamedTuple):
    """The settings that a Service's annotations give one of its ports."""

    # They are merged into each rule that leads to the port, and into that rule's backend.
    rule: routes.Rule
    backend: routes.Backend
    # None if the Service does not decide the protocol.
    protocol: "routes.Backend.Protocol.ValueType | None"


@dataclass(slots=True)
class IngressSettings:
    """The settings of one Ingress."""

    # A partial rule, with fields such as `access` and `filters`. It is merged into the rule of each path.
    rule: routes.Rule = field(default_factory=routes.Rule)
    # A partial backend, which is merged into each backend of these rules.
    backend: routes.Backend = field(default_factory=routes.Backend)

    # Paths, rewrites and redirects.
    # The name of the IngressClass. With "nginx" or "traefik", paths match and rank as with that controller.
    ingress_class: str = ""
    use_regex: bool = False
    # The annotation rewrite-target as it is written, and as a rewrite that still lacks its pattern.
    rewrite_target: str = ""
    rewrite: routes.Rewrite | None = None
    # The template for the header X-Forwarded-Prefix, if it contains groups of the path's pattern.
    forwarded_prefix: str = ""
    # For the class "traefik": how paths of the type ImplementationSpecific match ("PathPrefix", "Path" or
    # "PathRegexp"), and the priority of the rules. The priority 0 stands for the length of Traefik's rule.
    path_matcher: str = "PathPrefix"
    priority: int = 0
    ssl_redirect: bool = True
    force_ssl_redirect: bool = False
    # Like `force_ssl_redirect`, but without its exceptions, through which HTTP would reach the application.
    forbids_http: bool = False
    # If false, the Ingress has no rules for HTTPS.
    serves_https: bool = True
    # See `Redirect.keeps_method`. It is for the redirect to HTTPS.
    redirect_keeps_method: bool = False
    # The paths that begin with one of these texts are never redirected to HTTPS.
    no_tls_redirect_paths: tuple[str, ...] = ()
    # Whether the redirect to HTTPS keeps a slash at the end of the URL.
    keeps_final_slash: bool = True
    # The status of the redirects to HTTPS and between HOST and www.HOST.
    redirect_status: int = 308
    # Whether a redirect to a path leaves out the scheme and the host.
    has_relative_redirects: bool = False
    # The response to all requests, in place of a backend.
    redirect: routes.Redirect | None = None
    # The response to requests for "/".
    app_root: routes.Redirect | None = None
    # Further names of the Ingress's hosts.
    aliases: tuple[str, ...] = ()
    # The other namespaces that may share its protected paths and Services. "*" stands for all.
    trusted_namespaces: tuple[str, ...] = ()
    # Whether www.HOST redirects to HOST, or the reverse if the Ingress's host begins with "www.".
    from_to_www: bool = False

    # The settings for the TLS handshakes of its hosts.
    host_tls: routes.HostTls = field(default_factory=routes.HostTls)
    # Whether its hosts' TLS connections are forwarded to the backend without being decrypted.
    is_passthrough: bool = False
    # The value of the header Strict-Transport-Security, or "".
    hsts: str = ""

    # The value of the annotation backend-protocol, or "" to use the appProtocol of the Service's port.
    backend_protocol: str = ""
    # By the name of a Service and the number of its port. The number 0 stands for all unlisted ports.
    ports: dict[tuple[str, int], PortSettings] = field(default_factory=dict)

    # A canary Ingress has no routes of its own, and gets some requests of another Ingress instead.
    is_canary: bool = False
    # Which requests it gets. The field `backend` is not set.
    canary: routes.Canary = field(default_factory=routes.Canary)
    # Whether it has the sticky sessions of the other Ingress, and not those of its own annotations.
    canary_inherits_affinity: bool = True

    # Whether the URL of the authentication service has the request's host, `$host`.
    asks_request_host: bool = False
    # Whether this is the Ingress of `orchestra dashboard publish`.
    is_dashboard: bool = False
    # The prefixes of the paths that need no authentication.
    no_auth_paths: list[str] = field(default_factory=list)

    # The server-snippet and the global snippets for each of the Ingress's hosts, still without their
    # `source`.
    host_scripts: list[routes.HostScript] = field(default_factory=list)

    # Whether the access log is turned on or off for the Ingress, or None to follow the global settings.
    access_log: bool | None = None

    # Messages for the user, without a full stop at their end. With any refusal, the Ingress is not served.
    refusals: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
