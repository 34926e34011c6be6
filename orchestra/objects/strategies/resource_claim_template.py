"""The strategy for ResourceClaimTemplate."""

from collections.abc import Iterator

from orchestra.base.errors import Violation
from orchestra.objects.defaults import set_device_claim_defaults
from orchestra.objects.strategies.strategy import Strategy
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import resource

DOCS = {
    "ResourceClaimTemplate": {
        "": "The template of a ResourceClaim that is created for each pod.",
        "spec": "The metadata and spec of the claims. It cannot change.",
    },
}


class ResourceClaimTemplateStrategy(Strategy[resource.ResourceClaimTemplate]):
    """The spec is immutable."""

    has_generation = False
    docs = DOCS

    def set_defaults(self, obj: resource.ResourceClaimTemplate) -> None:
        set_device_claim_defaults(obj.spec.spec.devices)

    def warnings(self, obj: resource.ResourceClaimTemplate) -> Iterator[Violation]:
        from orchestra.objects.validation.devices import claim_warnings

        return claim_warnings(obj.spec.spec, "spec.spec")

    def validate(self, errors: FieldErrors, obj: resource.ResourceClaimTemplate) -> None:
        from orchestra.objects.validation.devices import validate_claim_spec
        from orchestra.objects.validation.metadata import validate_template_metadata

        validate_template_metadata(errors, obj.spec.metadata, "spec.metadata")
        validate_claim_spec(errors, obj.spec.spec, "spec.spec")

    def validate_create(self, errors: FieldErrors, obj: resource.ResourceClaimTemplate) -> None:
        from orchestra.objects.validation.devices import compile_claim_selectors

        compile_claim_selectors(errors, obj.spec.spec, "spec.spec")

    def validate_update(
        self, errors: FieldErrors, new: resource.ResourceClaimTemplate, old: resource.ResourceClaimTemplate
    ) -> None:
        if new.spec != old.spec:
            errors.immutable("spec", new.spec)


STRATEGY = ResourceClaimTemplateStrategy()
