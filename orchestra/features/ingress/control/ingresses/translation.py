"""Translates one Ingress into routes for the proxies. See `routes_v1.proto` and docs/how-to/ingress.md.

`translate` reads only its arguments, so a large Ingress can be translated in a thread.

An Ingress is "refused" if it is too large, or has an annotation that is unsupported and unsafe to ignore,
such as one that restricts access.
"""

from collections.abc import Iterator, Mapping, Set
from dataclasses import dataclass, field
from itertools import chain
from typing import Final, NamedTuple

from orchestra.features.ingress.control.ingresses import host_tls, redirects
from orchestra.features.ingress.control.ingresses.balancing import complete_rule
from orchestra.features.ingress.control.ingresses.canaries import Canaries, Location, announce_canary
from orchestra.features.ingress.control.ingresses.host_certificates import host_certificates
from orchestra.features.ingress.control.ingresses.host_facts import FactKind, HostFact
from orchestra.features.ingress.control.ingresses.paths import (
    PathTranslator,
    add_rewrite,
    asks_for_patterns,
    path_kind,
)
from orchestra.features.ingress.control.ingresses.problems import Problem
from orchestra.features.ingress.control.ingresses.protection import protection_of
from orchestra.features.ingress.control.ingresses.redirects import UnrankedRule
from orchestra.features.ingress.control.ingresses.service_ports import (
    apply_port_settings,
    backend_port,
    find_port,
)
from orchestra.features.ingress.control.route_table import (
    BACKEND_PROTOCOLS,
    HostKey,
    HostPart,
    Precedence,
    SourceRoutes,
    Tier,
    node_front_name,
    parent_wildcard,
)
from orchestra.features.ingress.control.tls_secrets import CheckedCertificate
from orchestra.features.ingress.model.annotations.nginx.access import exempt_from_authentication
from orchestra.features.ingress.model.annotations.parsing import parse_ingress_settings
from orchestra.features.ingress.model.annotations.reader import ObjectLookup
from orchestra.features.ingress.model.annotations.settings import IngressSettings
from orchestra.features.ingress.model.exposing import is_made_by_up
from orchestra.features.ingress.model.https import ACME_CHALLENGE_PATH
from orchestra.objects.copying import copy_of
from orchestra.objects.exposure.defaults import ANY_HOST
from orchestra.objects.exposure.verdicts import ObjectExposure
from orchestra.objects.kinds import Kind, ObjectT
from orchestra.pb import core, networking
from orchestra.pb import routes_v1_pb2 as routes

HTTP_FRONT = node_front_name(80)
HTTPS_FRONT = node_front_name(443)
# The limits of one Ingress.
PATHS_MAX: Final = 5000
SECRETS_MAX: Final = 1000
_BEFORE_ALL_PATHS: Final = Precedence(length=2**63)
# Unprotected Ingresses share this set, since even an empty one takes 200 bytes.
_NO_URLS: Final[frozenset[tuple[str, str]]] = frozenset()


class _NoObjects:
    """The `ObjectLookup` of a cluster without any objects."""

    def get(self, kind: Kind[ObjectT], namespace: str, name: str) -> ObjectT | None:
        return None

    def get_traefik(self, kind: str, identifier: str) -> None:
        return None


class IngressDependencies(NamedTuple):
    # The Services of its backends that exist, by name.
    services: Mapping[str, core.Service]
    # For each secretName the validated certificate, or why there is none. The key "" is for the cluster's
    # default certificate.
    certificates: Mapping[str, CheckedCertificate | str]
    # What the other Ingresses of its namespace contribute to its hosts.
    host_facts: Set[HostFact] = frozenset()
    # Finds the objects that its annotations name, and the global settings.
    objects: ObjectLookup = _NoObjects()


@dataclass(slots=True)
class Translation:
    routes: SourceRoutes
    # What it contributes to the other Ingresses of its namespace.
    host_facts: Set[HostFact] = frozenset()
    problems: list[Problem] = field(default_factory=list)
    # If true, none of its backends gets a request.
    is_refused: bool = False


def source_of(namespace: str, name: str) -> str:
    """Returns the name of an Ingress in the route table."""
    return f"Ingress/{namespace}/{name}"


def size_of(ingress: networking.Ingress) -> int:
    """Returns the number of an Ingress's paths or of its TLS hosts, whichever is greater."""
    paths = sum(len(rule.ingressRuleValue.http.paths) or 1 for rule in ingress.spec.rules)
    return max(paths, sum(len(tls.hosts) for tls in ingress.spec.tls))


def refuse_if_too_large(ingress: networking.Ingress) -> Translation | None:
    """Returns a refusal if an Ingress exceeds the limits, and otherwise None. Call it before `translate`."""
    if size_of(ingress) <= PATHS_MAX and len(ingress.spec.tls) <= SECRETS_MAX:
        return None
    metadata = ingress.metadata
    why = (
        f"An Ingress may have {PATHS_MAX} paths, as many TLS hosts, and {SECRETS_MAX} Secrets: split this one"
    )
    no_routes = SourceRoutes(source_of(metadata.namespace, metadata.name), metadata.creationTimestamp.seconds)
    return Translation(no_routes, problems=[Problem("Refused", why)], is_refused=True)


def translate(ingress: networking.Ingress, dependencies: IngressDependencies) -> Translation:
    """Translates an Ingress. Every rule is served over HTTP and HTTPS, unless HTTP redirects to HTTPS."""
    return _Translator(ingress, dependencies).translate()


def _with_https_backends(rule: routes.Rule) -> routes.Rule:
    """Returns a copy of a rule that calls its backends over HTTPS."""
    result = copy_of(rule)
    for backend in result.backends:
        backend.protocol = routes.Backend.HTTPS
    return result


class _Translator:
    def __init__(self, ingress: networking.Ingress, dependencies: IngressDependencies) -> None:
        # The rules that `orchestra up` generates are only fallbacks, so that a user's own Ingress for the
        # same host takes precedence.
        self._tier = Tier.DEFAULT if is_made_by_up(ingress) else Tier.ROUTE
        self._ingress = ingress
        self._metadata = ingress.metadata
        self._spec = ingress.spec
        self._dependencies = dependencies
        self._source = source_of(self._metadata.namespace, self._metadata.name)
        self._settings: IngressSettings = parse_ingress_settings(ingress, dependencies.objects)
        self._requires_sign_in = self._settings.rule.access.HasField("sign_in")
        self._protection = protection_of(ingress, self._settings, dependencies.objects)
        self._paths = PathTranslator(self._settings, self._warn)
        self._canaries = Canaries(ingress, self._settings, dependencies.host_facts, dependencies.objects)
        # The paths by host name, where "" stands for all hosts.
        self._host_paths: dict[str, list[networking.HTTPIngressPath]] = {}
        for rule in self._spec.rules:
            self._host_paths.setdefault(rule.host, []).extend(rule.ingressRuleValue.http.paths)
        # The dictionary serves as an ordered set.
        self._problems = dict.fromkeys(Problem("Refused", why) for why in self._settings.refusals)
        self._problems.update((Problem("IgnoredAnnotation", why), None) for why in self._settings.warnings)

    def _warn(self, reason: str, message: str) -> None:
        self._problems[Problem(reason, message)] = None

    def translate(self) -> Translation:
        created = self._metadata.creationTimestamp.seconds
        is_refused = bool(self._settings.refusals)
        if self._settings.is_canary:
            return self._translate_canary(SourceRoutes(self._source, created))
        own_facts = set(self._annotated_facts())
        facts = own_facts | self._dependencies.host_facts
        rules = self._rules(facts)
        own_facts |= self._canaries.answers
        aliases = sorted((fact.host, fact.value) for fact in facts if self._serves_as_alias(fact))
        self._add_other_names(rules, aliases)
        if self._settings.access_log is not None:
            for each in chain.from_iterable(rules.values()):
                each.rule.access_log = self._settings.access_log
        certificates = host_certificates(self._ingress, rules, self._dependencies.certificates, self._warn)
        certified = {name for name, found in certificates.items() if name and found.covers(name)}
        own_facts.update(HostFact(name, FactKind.SECURED, name) for name in certified)
        own_facts.update(
            HostFact(host, FactKind.SECURED, name) for host, name in aliases if name in certified
        )
        secured = certified | {fact.value for fact in facts if fact.kind is FactKind.SECURED}
        own_names = {*(self._host_paths or [""]), *(alias for _, alias in aliases)}
        hosts: dict[HostKey, HostPart] = {}
        for name in {**rules, **certificates}:
            certificate = certificates[name].certificate.name if name in certificates else ""
            is_own = name in own_names
            hosts |= self._host_parts(
                name, rules.get(name, []), certificate, is_secured=name in secured, is_own=is_own
            )
        self._add_host_scripts(hosts, rules)
        used = {each.certificate.name: each.certificate for each in certificates.values()}
        sign_in_urls = _NO_URLS
        if self._protection is not None:
            sign_in_urls = self._protection.urls_outside(rules)
            for key, part in hosts.items():
                hosts[key] = part._replace(protection=self._protection.of_host(key.name))
        exposure = ObjectExposure(self._metadata.annotations)
        hosts = {
            key: part._replace(exposure=exposure.of(key.name or ANY_HOST)) for key, part in hosts.items()
        }
        # An Ingress adds no fronts of its own. It uses HTTP_FRONT and HTTPS_FRONT.
        source_routes = SourceRoutes(
            self._source,
            created,
            hosts,
            certificates=list(used.values()),
            sign_in_urls=sign_in_urls,
        )
        return Translation(source_routes, own_facts, list(self._problems), is_refused)

    def _serves_as_alias(self, fact: HostFact) -> bool:
        """Whether a fact names an alias at which the Ingress has to serve its rules for the fact's host."""
        if fact.kind is not FactKind.ALIAS or fact.value == fact.host:
            return False
        # A name that is also one of its own hosts needs only protected rules, because another Ingress may
        # serve its open rules under that alias.
        return fact.value not in self._host_paths or self._protection is not None

    def _translate_canary(self, no_routes: SourceRoutes) -> Translation:
        """A canary has no routes. It counts as refused unless a main Ingress has joined it."""
        if self._settings.refusals:
            return Translation(no_routes, problems=list(self._problems), is_refused=True)
        dependencies = self._dependencies
        facts, is_joined = announce_canary(
            self._ingress, dependencies.services, dependencies.host_facts, self._warn
        )
        return Translation(no_routes, facts, list(self._problems), is_refused=not is_joined)

    def _add_host_scripts(
        self, hosts: dict[HostKey, HostPart], rules: Mapping[str, list[UnrankedRule]]
    ) -> None:
        """Adds the server-snippet to each host that the Ingress has rules for, or names without any paths."""
        scripts = self._settings.host_scripts
        if not scripts:
            return
        for script in scripts:
            script.source = self._source
        for name in {**self._host_paths, **rules}:
            for front in (HTTP_FRONT, HTTPS_FRONT):
                key = HostKey(front, name, one_label="*" in name)
                hosts[key] = hosts.get(key, HostPart())._replace(scripts=scripts)

    def _annotated_facts(self) -> Iterator[HostFact]:
        """Yields the facts about the hosts that follow from the Ingress's annotations."""
        for host, paths in self._host_paths.items():
            if any(asks_for_patterns(path, self._settings) for path in paths):
                yield HostFact(host, FactKind.PATTERNS)
            yield from (HostFact(host, FactKind.ALIAS, alias) for alias in self._settings.aliases)

    def _host_parts(
        self, name: str, rules: list[UnrankedRule], certificate: str, *, is_secured: bool, is_own: bool
    ) -> dict[HostKey, HostPart]:
        """Returns what the Ingress contributes to one host name, over HTTP and over HTTPS.

        `is_own` is false for a name that the Ingress only redirects, or serves with its default backend.
        """
        settings = self._settings
        if not is_own:
            # These rules would need client certificates, which the Ingress cannot ask for at this name.
            rules = [each for each in rules if not each.rule.access.HasField("client_certificates")]
        https_rules = [each.ranked() for each in rules]
        http_rules = https_rules
        if redirects.redirects_to_https(name, self._settings, is_secured=is_secured):
            http_rules = [
                each
                for rule, ranked in zip(rules, https_rules, strict=True)
                for each in redirects.https_redirects(rule, ranked, self._settings)
            ]
        if settings.is_dashboard:
            # A page of any other route could read the tokens of the dashboard's users. Protection alone would
            # leave older routes and trusted namespaces their paths. ACME challenges arrive over HTTP.
            rules = [each._replace(tier=Tier.CHALLENGE) for each in rules]
            https_rules = [each.ranked() for each in rules]
        if settings.backend_protocol == "AUTO_HTTP":
            rules = [each._replace(rule=_with_https_backends(each.rule)) for each in rules]
            https_rules = [each.ranked() for each in rules]
        if host_tls.sends_hsts(name, settings, is_secured=is_secured):
            https_rules = [host_tls.with_hsts(each, settings).ranked() for each in rules]
        if not settings.serves_https:
            https_rules = []
        ends_search = self._ends_search(name)
        http_part = HostPart(http_rules, ends_search=ends_search)
        https_part = HostPart(https_rules, certificate, ends_search)
        if is_own:
            http_part = http_part._replace(tls=host_tls.plain_settings(settings))
            stream = (
                host_tls.passthrough(name, rules, settings, self._warn) if settings.serves_https else None
            )
            https_part = https_part._replace(tls=host_tls.handshake_settings(settings), stream=stream)
        # The wildcard of an Ingress matches exactly one DNS label.
        is_wildcard = "*" in name
        parts = {}
        if http_rules or ends_search or http_part.tls is not None:
            parts[HostKey(HTTP_FRONT, name, is_wildcard)] = http_part
        if settings.serves_https or certificate:
            parts[HostKey(HTTPS_FRONT, name, is_wildcard)] = https_part
        return parts

    def _ends_search(self, name: str) -> bool:
        """Whether a request that matches no path of a host gets 404, instead of trying less specific hosts.

        That is how ingress-nginx behaves. cert-manager's temporary Ingress for a challenge is exempt, so that
        it does not hide a wildcard host.
        """
        if self._settings.ingress_class != "nginx" or not name or name not in self._host_paths:
            return False
        paths = self._host_paths[name]
        return not paths or not all(path.path.startswith(f"{ACME_CHALLENGE_PATH}/") for path in paths)

    def _rules(self, facts: Set[HostFact]) -> dict[str, list[UnrankedRule]]:
        """Returns the rules by host name, where "" stands for all hosts."""
        settings = self._settings
        rules: dict[str, list[UnrankedRule]] = {}
        for host, paths in self._host_paths.items():
            host_rules = rules[host] = []
            if settings.app_root is not None and not settings.refusals:
                host_rules.append(redirects.app_root_redirect(self._source, settings.app_root))
            has_patterns = HostFact(host, FactKind.PATTERNS) in facts
            for path in paths:
                host_rules += self._path_rules(host, path, has_patterns=has_patterns)
            if self._has_fallback(host):
                host_rules.append(UnrankedRule(self._default_rule(), Tier.DEFAULT))
        # The default backend also serves unlisted hosts. If several Ingresses have one, an Ingress that has
        # nothing but a default backend wins (DEFAULT) over an Ingress with rules (LAST). In
        # ingress-nginx, only the former serve unlisted hosts. With `$host` in auth-url, an unlisted host
        # would decide about access, so it is not served. Sign-in needs a known host too.
        if self._spec.HasField("defaultBackend"):
            if not self._host_paths:
                rules[""] = [UnrankedRule(self._default_rule(), Tier.DEFAULT)]
            elif "" in self._host_paths or not (
                settings.ingress_class == "nginx" or settings.asks_request_host or self._requires_sign_in
            ):
                rules.setdefault("", []).append(UnrankedRule(self._default_rule(), Tier.LAST))
        return {host: found for host, found in rules.items() if found or self._ends_search(host)}

    def _has_fallback(self, host: str) -> bool:
        """Whether the Ingress handles the requests that match no path of one of its hosts."""
        is_nginx = self._settings.ingress_class == "nginx"
        if not host:
            return False
        if not self._spec.HasField("defaultBackend"):
            # A redirect needs no backend, so it works for a host without paths.
            return self._settings.redirect is not None and (is_nginx or not self._host_paths[host])
        # Give a.example.com no default backend if the Ingress also has rules for *.example.com or for all
        # hosts. A request that matches no path of a.example.com must try those rules next.
        return is_nginx or self._host_paths.keys().isdisjoint({"", parent_wildcard(host)} - {host})

    def _add_other_names(self, rules: dict[str, list[UnrankedRule]], aliases: list[tuple[str, str]]) -> None:
        """Adds the rules for the names that server-alias and from-to-www-redirect define."""
        is_too_large = sum(len(self._host_paths[host]) for host, _ in aliases) > PATHS_MAX
        for host, alias in aliases:
            if is_too_large:
                # The host's other Ingresses must not serve the alias alone, since this one may protect paths.
                self._warn("Refused", f"The aliases answer 503: they would have more than {PATHS_MAX} paths")
                closed = self._unavailable(routes.Match(), "This alias has too many paths: see the events.")
                rules[alias] = [UnrankedRule(closed, Tier.ALIAS, _BEFORE_ALL_PATHS)]
            else:
                copies = [each._replace(tier=max(each.tier, Tier.ALIAS)) for each in rules.get(host, ())]
                rules.setdefault(alias, []).extend(copies)
        if self._settings.from_to_www and not self._settings.refusals:
            for host in self._host_paths:
                other = redirects.www_counterpart(host)
                if other and other not in rules:
                    rules[other] = [redirects.www_redirect(self._source, host, self._settings)]

    def _path_rules(
        self, host: str, path: networking.HTTPIngressPath, *, has_patterns: bool
    ) -> Iterator[UnrankedRule]:
        """Yields the rules for one path."""
        settings = self._settings
        kind = path_kind(path, settings, has_patterns=has_patterns)
        allows_http = redirects.allows_http(path, settings)
        for match, precedence, is_widened in self._paths.matches(host, path, kind):
            is_forwarded = not is_widened and not settings.refusals and settings.redirect is None
            redirect = redirects.slash_redirect(self._source, path, kind, self._tier, settings)
            if is_forwarded and redirect:
                yield redirect._replace(allows_http=allows_http)
                if match.type == routes.Match.PREFIX:
                    # As a text prefix, the rule leaves the path without the slash to the redirect.
                    match.CopyFrom(routes.Match(value=path.path, is_text=True))
            if is_widened and not settings.refusals:
                rule = self._unavailable(match, "The Ingress for this path is not valid: see its events.")
            else:
                rule = self._rule(match, path.backend, Location.of(host, path))
                exempt_from_authentication(rule, path.path, settings)
            if is_forwarded:
                add_rewrite(rule, path, settings)
            self._mark_as_protected(rule, path.backend)
            yield UnrankedRule(rule, self._tier, precedence, is_widened, allows_http)

    def _default_rule(self) -> routes.Rule:
        rule = self._rule(routes.Match(), self._spec.defaultBackend, Location())
        self._mark_as_protected(rule, self._spec.defaultBackend)
        return rule

    def _mark_as_protected(self, rule: routes.Rule, backend: networking.IngressBackend) -> None:
        if self._protection is None:
            return
        service = self._dependencies.services.get(backend.service.name)
        port = None if service is None else find_port(service, backend.service.port)
        rule.protection.service = backend.service.name
        rule.protection.port = backend.service.port.number if port is None else port.port
        rule.protection.asks_request_host = self._settings.asks_request_host
        rule.protection.trusted_namespaces.extend(sorted(self._protection.trusted_namespaces))

    def _unavailable(self, match: routes.Match, why: str) -> routes.Rule:
        """Returns a rule that responds with 503."""
        return routes.Rule(source=self._source, path=match, answer=routes.Answer(status=503, text=f"{why}\n"))

    def _rule(
        self, match: routes.Match, backend: networking.IngressBackend, location: Location
    ) -> routes.Rule:
        settings = self._settings
        if settings.refusals:
            # The path keeps a rule. Otherwise its requests could match a rule with a shorter path, and reach
            # the same application without the protection that the annotation asks for.
            return self._unavailable(match, "The Ingress for this path is refused: see its events.")
        if settings.redirect is not None:
            rule = redirects.redirect_rule(self._source, match, settings.redirect)
            rule.MergeFrom(settings.rule)
            return rule
        namespace = self._metadata.namespace
        port = backend_port(backend, namespace, self._dependencies.services, self._warn)
        if port is None:
            return self._unavailable(match, "The backend for this path does not exist.")
        rule = routes.Rule(source=self._source, path=match)
        protocol_name = (settings.backend_protocol or port.appProtocol).lower()
        rule.backends.add(
            namespace=namespace,
            service=backend.service.name,
            port=port.port,
            protocol=BACKEND_PROTOCOLS.get(protocol_name, routes.Backend.HTTP),
            weight=1,
        ).MergeFrom(settings.backend)
        rule.grpc = protocol_name.startswith("grpc")
        apply_port_settings(rule, settings)
        rule.MergeFrom(settings.rule)
        complete_rule(
            rule, self._ingress, location.path, self._dependencies.services.get(backend.service.name)
        )
        self._canaries.join(rule, location)
        return rule
