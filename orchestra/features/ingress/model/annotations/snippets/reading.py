"""Translates all snippets that apply to one Ingress, its own and the global ones, into its settings.

`read_snippets` runs after the other groups of annotations have filled the settings.
"""

import re
from collections.abc import Callable, Mapping
from typing import Final

from orchestra.features.ingress.model.annotations.global_settings import CONFIG_MAP_KEY
from orchestra.features.ingress.model.annotations.nginx import transport
from orchestra.features.ingress.model.annotations.reader import NGINX_PREFIX, AnnotationReader
from orchestra.features.ingress.model.annotations.settings import IngressSettings
from orchestra.features.ingress.model.annotations.snippets.blocks import ImpliedAnnotation, SnippetTranslator
from orchestra.features.ingress.model.annotations.snippets.compression import apply_gzip
from orchestra.features.ingress.model.annotations.snippets.scope import Scope
from orchestra.features.ingress.model.annotations.snippets.syntax import SnippetError
from orchestra.pb import networking
from orchestra.pb import routes_v1_pb2 as routes

# The directives by which a snippet may restrict access.
_RESTRICTION: Final = re.compile(
    r"\b(?:deny|internal|limit_except|auth_(?:basic|request|jwt)|ssl_verify_client|access_by_lua\w*"
    r"|return\s{1,80}[\"']?[45]\d\d)\b"
)
# The scripts are repeated for each path or host. This limits their total size in the route table.
_REPEATED_BYTES_MAX: Final = 1 << 20
_CLOSED: Final = "The server-snippet for this host is refused: see the events of its Ingress.\n"
_CONFIG_MAP: Final = f"the ConfigMap {'/'.join(CONFIG_MAP_KEY)}"


def read_snippets(reader: AnnotationReader, settings: IngressSettings) -> None:
    """Adds the scripts to the settings, or a refusal for each snippet that cannot be translated."""
    _SnippetReader(reader, settings).read()


def _may_restrict(snippet: str) -> bool:
    """Whether a snippet seems to restrict access. It works on the text, which may be impossible to parse."""
    # A conditional redirect may lead to a page for signing in.
    redirects = re.search(r"\bif\s{0,80}\(", snippet) and re.search(r"\b(?:return|rewrite)\b", snippet)
    return bool(redirects or _RESTRICTION.search(snippet))


class _SnippetReader:
    """Reads the snippets of one Ingress."""

    def __init__(self, reader: AnnotationReader, settings: IngressSettings) -> None:
        self._reader = reader
        self._settings = settings
        access = settings.rule.access
        # A check of a long pattern has to run in a thread, and the diagnostics without `objects` do not.
        scope = Scope(reader.template, checks_patterns=reader.objects is not None)
        self._translator = SnippetTranslator(scope, access.external if access.HasField("external") else None)
        # The annotations that directives stand for, by their names.
        self._implied: dict[str, str] = {}

    def read(self) -> None:
        reader = self._reader
        translator = self._translator
        rule = self._settings.rule
        if not self._translate_annotation("server-snippet", self._add_host_script):
            self._close_hosts()
        self._translate_setting("http-snippet", self._add_host_script)
        self._translate_setting("server-snippet", self._add_host_script)
        self._translate_annotation("configuration-snippet", translator.add_configuration_snippet)
        self._translate_setting("location-snippet", translator.add_configuration_snippet)
        if reader.text("auth-url"):
            self._translate_annotation("auth-snippet", translator.add_auth_snippet)
        else:
            self._translate_setting("global-auth-snippet", translator.add_auth_snippet)
        for name in ("server-snippets", "configuration-snippets"):
            if _may_restrict(reader.text(name)):
                reader.refusals.append(
                    f"The annotation {reader.keys[name]} seems to restrict access, but has no effect, here "
                    f"as in ingress-nginx. Rename it to {name.removesuffix('s')}, or remove it"
                )
        if translator.path_script.ByteSize():
            rule.script.MergeFrom(translator.path_script)
        if translator.path_sources:
            rule.access.sources.extend(translator.path_sources)
        if self._implied:
            implied_rule = self._read_transport(self._implied, with_own_annotations=True).rule
            rule.timeout_ms = implied_rule.timeout_ms
            rule.ClearField("transport")
            if implied_rule.HasField("transport"):
                rule.transport.CopyFrom(implied_rule.transport)
        if translator.gzip:
            apply_gzip(translator.gzip, reader.global_settings, rule)
        for name in list(rule.transport.hidden_headers):
            if name.lower() in translator.passed_headers:
                rule.transport.hidden_headers.remove(name)
        self._check_size()

    def _translate_annotation(self, name: str, translate: Callable[[str], None]) -> bool:
        """Returns False if the annotation refuses the Ingress."""
        reader = self._reader
        if not reader.text(name):
            return True
        key = reader.keys[name]
        is_allowed = reader.global_settings.boolean("allow-snippet-annotations", default=True)
        if not is_allowed or "allow-snippet-annotations" in reader.global_settings.invalid:
            reader.refusals.append(
                f"The annotation {key} is forbidden by the setting allow-snippet-annotations in {_CONFIG_MAP}"
            )
            return False
        # The text keeps its leading blank lines, so that the line numbers are right.
        text = reader.ingress.metadata.annotations[key]
        # As in nginx, the annotations for a path take precedence over the directives for its host.
        return self._translate(f"the annotation {key}", text, translate, overrides=name != "server-snippet")

    def _translate_setting(self, name: str, translate: Callable[[str], None]) -> None:
        if self._reader.global_settings.text(name):
            text = self._reader.global_settings.data[name]
            self._translate(f"the setting {name} in {_CONFIG_MAP}", text, translate, overrides=False)

    def _translate(
        self, subject: str, text: str, translate: Callable[[str], None], *, overrides: bool
    ) -> bool:
        """Returns whether a snippet was translated. If it `overrides`, it wins over annotations."""
        try:
            translate(text)
            self._accept_implied(self._translator.implied_annotations, overrides=overrides)
        except SnippetError as error:
            self._reader.refusals.append(f"Orchestra cannot translate {subject}, {error}")
            return False
        finally:
            self._translator.implied_annotations.clear()
        return True

    def _accept_implied(self, implied: Mapping[str, ImpliedAnnotation], *, overrides: bool) -> None:
        for name, (directive, value) in implied.items():
            result = self._read_transport({name: value}, with_own_annotations=False)
            problems = [each for each in result.refusals + result.warnings if name in each]
            if problems:
                expectation = problems[0].partition("has to be ")[2] or "valid"
                raise directive.error(f"As in the annotation {name}, the value has to be {expectation}")
            if overrides or not (self._reader.text(name) or name in self._implied):
                self._implied[name] = value

    def _read_transport(
        self, annotations: Mapping[str, str], *, with_own_annotations: bool
    ) -> IngressSettings:
        """Returns the timeouts and limits of this Ingress as if it had other annotations."""
        original = self._reader.ingress
        ingress = networking.Ingress()
        ingress.metadata.namespace = original.metadata.namespace
        ingress.metadata.name = original.metadata.name
        if with_own_annotations:
            ingress.metadata.annotations.update(original.metadata.annotations)
        ingress.metadata.annotations.update(
            {f"{NGINX_PREFIX}/{name}": text for name, text in annotations.items()}
        )
        reader = AnnotationReader(ingress, self._reader.objects)
        reader.ingress_class = self._reader.ingress_class
        settings = IngressSettings(refusals=reader.refusals, warnings=reader.warnings)
        transport.read(reader, settings)
        return settings

    def _add_host_script(self, text: str) -> None:
        script = self._translator.translate_server_snippet(text)
        if script.ByteSize():
            self._settings.host_scripts.append(script)

    def _close_hosts(self) -> None:
        """Keeps the namespace's other Ingresses from being served without a refused server-snippet."""
        if _may_restrict(self._reader.text("server-snippet")):
            response = routes.Step.Response(status=503, text=_CLOSED, content_type="text/plain")
            script = routes.Script(steps=[routes.Step(response=response)])
            self._settings.host_scripts[:] = [routes.HostScript(script=script)]
            self._reader.refusals[-1] += (
                ". The snippet may restrict access to its hosts, so the namespace's other Ingresses for "
                "these hosts respond with 503 too"
            )

    def _check_size(self) -> None:
        rules = self._reader.ingress.spec.rules
        paths = sum(len(rule.ingressRuleValue.http.paths) for rule in rules)
        path_bytes = self._translator.path_script.ByteSize()
        path_bytes += sum(each.ByteSize() for each in self._translator.path_sources)
        host_bytes = sum(script.ByteSize() for script in self._settings.host_scripts)
        if paths * path_bytes + len({rule.host for rule in rules}) * host_bytes > _REPEATED_BYTES_MAX:
            self._reader.refusals.append(
                "The snippets are too long for so many paths and hosts: split the Ingress"
            )
            self._settings.host_scripts.clear()
            self._close_hosts()
