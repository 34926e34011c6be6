"""The API strategy for PodTemplate: its rules for writes, and how it is printed.

A PodTemplate is a stored template for pods. No controller acts on it. The base class in `strategy.py`
documents each attribute and hook of a strategy. The API server uses the instance `STRATEGY`.
"""

from collections.abc import Iterable

from orchestra.base.errors import Violation
from orchestra.objects.defaults import set_pod_spec_defaults
from orchestra.objects.printers.labels import container_cells, labels_text
from orchestra.objects.strategies.strategy import Strategy
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import core

# The texts for `orchestra explain` and OpenAPI, by type and field. The key "" describes the type itself.
DOCS = {
    "PodTemplate": {
        "": "A stored template for pods.",
        "template": "The pods' labels, annotations and spec.",
    },
}


class PodTemplateStrategy(Strategy[core.PodTemplate]):
    """The strategy for PodTemplates."""

    # A PodTemplate has a metadata.generation, which by default only kinds with a field `spec` have.
    has_generation = True
    columns = ("NAME", "CONTAINERS", "IMAGES", "POD LABELS")
    docs = DOCS

    def set_defaults(self, obj: core.PodTemplate) -> None:
        set_pod_spec_defaults(obj.template.spec)

    def validate(self, errors: FieldErrors, obj: core.PodTemplate) -> None:
        from orchestra.objects.validation.pod.spec import validate_pod_template

        validate_pod_template(errors, obj.template, "template")

    def warnings(self, obj: core.PodTemplate) -> Iterable[Violation]:
        from orchestra.objects.validation.pod.warnings import template_warnings

        return template_warnings(obj.template, "template")

    def pod_template(self, obj: core.PodTemplate) -> core.PodTemplateSpec:
        return obj.template

    def table_row(self, obj: core.PodTemplate, now_ns: int) -> list[str]:
        template = obj.template
        return [
            obj.metadata.name,
            # The two cells CONTAINERS and IMAGES.
            *container_cells(template.spec.containers),
            labels_text(template.metadata.labels),
        ]


STRATEGY = PodTemplateStrategy()
