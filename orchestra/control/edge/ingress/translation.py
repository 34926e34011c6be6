"""Translates one Ingress into routes. It reads only its arguments, so a large one can take a thread."""

import re
from collections.abc import Collection, Iterator, Mapping
from dataclasses import field
from typing import Final, NamedTuple

from orchestra.base.records import dataclass
from orchestra.control.edge.route_table import (
    PROTOCOLS,
    HostKey,
    HostPart,
    Ranked,
    Routes,
    Tier,
    nodes_front,
    ranked,
)
from orchestra.control.edge.tls_secrets import Checked
from orchestra.objects.cel.patterns import PatternError, compiled
from orchestra.objects.copying import copy_of
from orchestra.objects.network.exposing import is_made_by_up
from orchestra.objects.network.https import asked_issuer, is_in_domain
from orchestra.objects.network.ingress_annotations import Settings, settings_of
from orchestra.objects.network.path_patterns import literal_prefix, pattern_for_prefix, printable_prefix
from orchestra.pb import core, networking
from orchestra.pb import routes_v1_pb2 as routes

HTTP = nodes_front(80)
HTTPS = nodes_front(443)
# The limits of one Ingress.
PATHS_MAX: Final = 5000
SECRETS_MAX: Final = 1000
PATH_LENGTH_MAX: Final = 1024

# In RE2's instructions, each of which takes half a microsecond to compile. A usual pattern has fifty.
_PATTERN_INSTRUCTIONS_MAX = 10_000
_INSTRUCTIONS_MAX = 1_000_000
CHALLENGES: Final = "/.well-known/acme-challenge"
_IS_PATTERN: Final = re.compile(r"[\\\[\](){}*+?|^$]")


class _Unranked(NamedTuple):
    """The arguments of `ranked` for one rule."""

    rule: routes.Rule
    tier: Tier
    widens: str | None = None


class Problem(NamedTuple):
    """The reason and the message of a warning."""

    reason: str
    message: str


class Facts(NamedTuple):
    """The other objects that an Ingress depends on."""

    # Those of its backends that exist, by name.
    services: Mapping[str, core.Service]
    # For each secretName the certificate, or why there is none. "" stands for the default certificate.
    certificates: Mapping[str, Checked | str]
    # Its hosts for which an Ingress of its namespace has a usable certificate.
    secured: Collection[str] = ()


@dataclass(slots=True)
class Translation:
    """What an Ingress comes to."""

    routes: Routes
    # The hosts for which it has a usable certificate.
    secured: frozenset[str] = frozenset()
    problems: list[Problem] = field(default_factory=list)
    # None of its backends gets a request.
    is_refused: bool = False


def source_of(namespace: str, name: str) -> str:
    """The name of an Ingress in the table."""
    return f"Ingress/{namespace}/{name}"


def size_of(ingress: networking.Ingress) -> int:
    """The number of its paths or of its TLS hosts, whichever is greater."""
    paths = sum(len(rule.ingressRuleValue.http.paths) or 1 for rule in ingress.spec.rules)
    return max(paths, sum(len(tls.hosts) for tls in ingress.spec.tls))


def is_pattern(path: networking.HTTPIngressPath, settings: Settings) -> bool:
    """Whether a path of an Ingress with these annotations is a regular expression."""
    takes_patterns = bool(settings.use_regex or settings.rewrite_target)
    return takes_patterns and path.pathType != "Exact" and _IS_PATTERN.search(path.path) is not None


def _proxy_pattern(path: str) -> str:
    """As in ingress-nginx, a pattern has to match only the beginning of a path, in any case."""
    return f"(?i)(?:{path}).*"


def too_large(ingress: networking.Ingress) -> Translation | None:
    """The refusal of an Ingress that is over the limits. Others need translate()."""
    if size_of(ingress) <= PATHS_MAX and len(ingress.spec.tls) <= SECRETS_MAX:
        return None
    its = ingress.metadata
    why = (
        f"An Ingress may have {PATHS_MAX} paths, as many TLS hosts, and {SECRETS_MAX} Secrets: split this one"
    )
    nothing = Routes(source_of(its.namespace, its.name), its.creationTimestamp.seconds)
    return Translation(nothing, problems=[Problem("Refused", why)], is_refused=True)


def translate(ingress: networking.Ingress, facts: Facts) -> Translation:
    """Every rule is served over HTTP and over HTTPS, unless HTTP redirects."""
    return _Translator(ingress, facts).translate()


class _Translator:
    def __init__(self, ingress: networking.Ingress, facts: Facts) -> None:
        # The names that `orchestra up` guesses give way to a user's own, although those are younger.
        self._tier = Tier.DEFAULT if is_made_by_up(ingress) else Tier.ROUTE
        self._its = ingress.metadata
        self._spec = ingress.spec
        self._facts = facts
        self._source = source_of(self._its.namespace, self._its.name)
        self._settings: Settings = settings_of(self._its.annotations)
        self._instructions = 0
        self._problems = dict.fromkeys(Problem("Refused", why) for why in self._settings.refusals)
        self._problems.update((Problem("IgnoredAnnotation", why), None) for why in self._settings.warnings)

    def _warn(self, reason: str, message: str) -> None:
        self._problems[Problem(reason, message)] = None

    def _spend(self, instructions: int) -> None:
        self._instructions += instructions
        if instructions > _PATTERN_INSTRUCTIONS_MAX:
            raise PatternError("the pattern is too complex")
        if self._instructions > _INSTRUCTIONS_MAX:
            raise PatternError("the patterns of this Ingress are too complex together")

    def translate(self) -> Translation:
        rules = {} if self._settings.is_canary else self._rules()
        certificates = {} if self._settings.is_canary else self._certificates(rules)
        secured = frozenset(host for host, found in certificates.items() if host and found.covers(host))
        hosts: dict[HostKey, HostPart] = {}
        for host in {**rules, **certificates}:
            served = [(ranked(it.rule, it.tier, widens=it.widens), it.rule) for it in rules.get(host, ())]
            plain = secure = [each for each, _ in served]
            if self._redirects(host, host in secured or host in self._facts.secured):
                plain = [each for pair in served for each in self._to_https(*pair)]
            if plain:
                hosts[HostKey(HTTP, host, "*" in host)] = HostPart(plain)
            name = certificates[host].certificate.name if host in certificates else ""
            hosts[HostKey(HTTPS, host, "*" in host)] = HostPart(secure, name)
        used = {each.certificate.name: each.certificate for each in certificates.values()}
        made = Routes(self._source, self._its.creationTimestamp.seconds, hosts, (), list(used.values()))
        return Translation(made, secured, list(self._problems), bool(self._settings.refusals))

    def _rules(self) -> dict[str, list[_Unranked]]:
        rules: dict[str, list[_Unranked]] = {}
        for given in self._spec.rules:
            of_host = rules.setdefault(given.host, [])
            for path in given.ingressRuleValue.http.paths:
                if (rule := self._path_rule(path)) is not None:
                    of_host.append(_Unranked(rule, self._tier))
                else:
                    of_host.append(_Unranked(self._closing(path), self._tier, _proxy_pattern(path.path)))
        hosts = frozenset(rules)
        if self._spec.HasField("defaultBackend"):
            rule = self._rule(routes.Match(), self._spec.defaultBackend)
            for host in rules:
                # On a host of its own, it would hide the Ingress's rules for less specific hosts.
                if host and hosts.isdisjoint({"", f"*.{host.partition('.')[2]}"} - {host}):
                    rules[host].append(_Unranked(rule, Tier.DEFAULT))
            rules.setdefault("", []).append(_Unranked(rule, Tier.LAST if hosts else Tier.DEFAULT))
        for host in sorted(hosts) if not self._settings.refusals else ():
            self._add_redirects(host, rules)
        return {host: found for host, found in rules.items() if found}

    def _add_redirects(self, host: str, rules: dict[str, list[_Unranked]]) -> None:
        if root := self._settings.app_root.removesuffix("/") and self._settings.app_root:
            redirect = routes.Redirect(status=302, path=routes.PathChange(whole=root))
            path = routes.Match(type=routes.Match.EXACT, value="/")
            rule = routes.Rule(source=self._source, path=path, redirect=redirect)
            rules[host].insert(0, _Unranked(rule, Tier.ROUTE))
        other = host.removeprefix("www.") if host.startswith("www.") else f"www.{host}"
        if self._settings.from_to_www and host and "*" not in host and other not in rules:
            redirect = routes.Redirect(status=308, host=host)
            rule = routes.Rule(source=self._source, path=routes.Match(), redirect=redirect)
            rules[other] = [_Unranked(rule, Tier.DEFAULT)]

    def _path_rule(self, given: networking.HTTPIngressPath) -> routes.Rule | None:
        text = given.path
        target = self._settings.rewrite_target
        if len(text) > PATH_LENGTH_MAX or not text.isprintable() or " " in text:
            why = f"has a space, a control character, or more than {PATH_LENGTH_MAX} characters"
            self._warn("InvalidPath", f"The path {text[:64]!r} answers 503: it {why}")
            return None
        if given.pathType == "Exact":
            match = routes.Match(type=routes.Match.EXACT, value=text)
        elif is_pattern(given, self._settings):
            try:
                compiled(text, self._spend)
            except PatternError as error:
                self._warn("InvalidPath", f'The path "{text[:64]}" answers 503: {error}')
                return None
            match = routes.Match(type=routes.Match.PATTERN, value=_proxy_pattern(text))
        else:
            # Charts for the controllers of clouds end a prefix with "/*".
            prefix = text.removesuffix("/*") if given.pathType == "ImplementationSpecific" else text
            match = routes.Match(value=prefix.rstrip("/"))
        rule = self._rule(match, given.backend)
        if rule.backends and target not in ("", text):
            self._rewrite(rule, target)
        return rule

    def _closing(self, given: networking.HTTPIngressPath) -> routes.Rule:
        """For an invalid path, the rule that answers 503 to all requests which it may have matched.

        Otherwise they would go to the next rule, and so perhaps to another application.
        """
        text = given.path[: PATH_LENGTH_MAX + 1]
        prefix = literal_prefix(text) if is_pattern(given, self._settings) else printable_prefix(text)
        match = routes.Match(type=routes.Match.PATTERN, value=pattern_for_prefix(prefix))
        if self._settings.refusals:
            return self._rule(match, given.backend)
        answer = routes.Answer(status=503, text="The Ingress for this path is not valid: see its events.\n")
        return routes.Rule(source=self._source, path=match, answer=answer)

    def _rewrite(self, rule: routes.Rule, target: str) -> None:
        if rule.path.type == routes.Match.PATTERN and "$" in target:
            rule.filters.path.template = target
        else:
            rule.filters.path.whole = "/" + re.sub(r"\$[1-9]", "", target).removeprefix("/")

    def _rule(self, match: routes.Match, backend: networking.IngressBackend) -> routes.Rule:
        rule = routes.Rule(source=self._source, path=match)
        settings = self._settings
        if settings.refusals:
            # The path stays taken, because a shorter one may lead to the same application unprotected.
            rule.answer.status = 503
            rule.answer.text = "The Ingress for this path is refused: see its events.\n"
        elif (url := settings.redirect) is not None:
            path = routes.PathChange(whole=url.path) if url.path else None
            status = settings.redirect_code
            rule.redirect.CopyFrom(
                routes.Redirect(status=status, scheme=url.scheme, host=url.host, port=url.port, path=path)
            )
        elif (port := self._port(backend)) is None:
            rule.answer.status = 503
            rule.answer.text = "The backend for this path does not exist.\n"
        else:
            spoken = (settings.backend_protocol or port.appProtocol).lower()
            protocol = PROTOCOLS.get(spoken, routes.Backend.HTTP)
            rule.backends.add(
                namespace=self._its.namespace,
                service=backend.service.name,
                port=port.port,
                protocol=protocol,
                weight=1,
            )
            rule.grpc = spoken.startswith("grpc")
            rule.timeout_ms = settings.timeout_seconds * 1000
            if settings.upstream_host:
                rule.filters.host = settings.upstream_host
            if settings.forwarded_prefix:
                rule.filters.request_headers.set.add(
                    name="X-Forwarded-Prefix", value=settings.forwarded_prefix
                )
        return rule

    def _port(self, backend: networking.IngressBackend) -> core.ServicePort | None:
        """The port of a backend. One with a number need not exist yet, so its coming changes no route."""
        if not backend.HasField("service"):
            its = backend.resource
            self._warn("UnsupportedBackend", f'The backend {its.kind} "{its.name}" is not a Service')
            return None
        name = backend.service.name
        wanted = backend.service.port
        service = self._facts.services.get(name)
        if service is None:
            where = f'the namespace "{self._its.namespace}"'
            self._warn("BackendNotFound", f'The Service "{name}" does not exist in {where}')
        else:
            ports = [port for port in service.spec.ports if port.protocol in ("", "TCP")]
            for port in ports:
                if port.name == wanted.name if wanted.name else port.port == wanted.number:
                    return port
            if service.spec.type == "ExternalName" and not wanted.name:
                return core.ServicePort(port=wanted.number)
            has = ", ".join(
                f"{port.port} ({port.name})" if port.name else str(port.port) for port in ports[:5]
            )
            self._warn(
                "BackendNotFound",
                f'The Service "{name}" has no TCP port {wanted.name or wanted.number}: '
                f"it has {has or 'none'}",
            )
        return None if wanted.name else core.ServicePort(port=wanted.number)

    def _certificates(self, hosts: Collection[str]) -> dict[str, Checked]:
        """The certificate of each host. An entry without hosts is for all that its certificate covers.

        That includes the host without a name, whose certificate the proxy shows only for the names in it.
        """
        found: dict[str, Checked] = {}
        unlisted: list[Checked] = []
        for tls in self._spec.tls:
            checked = self._facts.certificates[tls.secretName]
            if isinstance(checked, str):
                # The controller of certificates says itself how the Secrets stand that it is asked for.
                if not asked_issuer(self._its.annotations):
                    self._warn("InvalidCertificate", f"{checked}. HTTPS uses the default certificate")
                continue
            if not tls.hosts and tls.secretName:
                unlisted.append(checked)
            for host in tls.hosts:
                if tls.secretName or checked.covers(host):
                    found.setdefault(host, checked)
                if tls.secretName and not checked.covers(host):
                    why = f'The certificate of the Secret "{tls.secretName}" is not valid for {host}'
                    self._warn("InvalidCertificate", why)
        for host in hosts:
            if host not in found:
                listed = found.get(f"*.{host.partition('.')[2]}")
                if checked_too := listed or next(
                    (each for each in unlisted if not host or each.covers(host)), None
                ):
                    found[host] = checked_too
        if unlisted and hosts and not found:
            secret = unlisted[0].certificate.name.partition("/")[2]
            self._warn(
                "InvalidCertificate",
                f'The certificate of the Secret "{secret}" is valid for none of the hosts',
            )
        return found

    def _redirects(self, host: str, is_secured: bool) -> bool:
        """Whether HTTP leads to HTTPS. A name under localhost has to work without a trusted certificate."""
        is_usual = is_secured and self._settings.ssl_redirect and not is_in_domain(host, "localhost")
        return is_usual or self._settings.force_ssl_redirect

    def _to_https(self, place: Ranked, rule: routes.Rule) -> Iterator[Ranked]:
        """Redirects what a rule matches, except ACME challenges, which an application may answer itself."""
        path = rule.path
        if path.type != routes.Match.PATTERN and f"{path.value}/".startswith(f"{CHALLENGES}/"):
            yield place
            return
        if path.type == routes.Match.PREFIX and CHALLENGES.startswith(f"{path.value}/"):
            challenges = copy_of(rule)
            challenges.path.value = CHALLENGES
            # It has the rank of its rule, so that a rule which is meant for challenges comes first.
            yield ranked(challenges)._replace(rank=place.rank)
        redirect = routes.Redirect(status=308, scheme="https")
        redirecting = ranked(routes.Rule(source=self._source, path=path, redirect=redirect))
        yield redirecting._replace(rank=place.rank, is_widened=place.is_widened)
