"""The strategy for PodTemplate. No controller acts on this kind."""

from collections.abc import Iterable

from orchestra.base.errors import Violation
from orchestra.objects.defaults import set_pod_spec_defaults
from orchestra.objects.printers.labels import container_cells, labels_text
from orchestra.objects.strategies.strategy import Strategy
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import core

DOCS = {
    "PodTemplate": {
        "": "A stored template for pods.",
        "template": "The pods' labels, annotations and spec.",
    },
}


class PodTemplateStrategy(Strategy[core.PodTemplate]):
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
            *container_cells(template.spec.containers),
            labels_text(template.metadata.labels),
        ]


STRATEGY = PodTemplateStrategy()
