"""The API strategy for ResourceClaimTemplate: its defaults and its validation.

A ResourceClaimTemplate describes the ResourceClaim to create for each pod that refers to it. The base class
in `strategy.py` documents each attribute and hook of a strategy.
"""

from orchestra.objects.defaults import set_device_claim_defaults
from orchestra.objects.strategies.strategy import Strategy
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import resource

# The texts for `explain` and OpenAPI, by message and field. The key "" describes the message itself.
DOCS = {
    "ResourceClaimTemplate": {
        "": "The template of a ResourceClaim that is created for each pod.",
        "spec": "The metadata and spec of the claims. It cannot change.",
    },
}


class ResourceClaimTemplateStrategy(Strategy[resource.ResourceClaimTemplate]):
    """The strategy for ResourceClaimTemplates. The spec is immutable."""

    # Objects of this kind have no metadata.generation.
    has_generation = False
    docs = DOCS

    def set_defaults(self, obj: resource.ResourceClaimTemplate) -> None:
        set_device_claim_defaults(obj.spec.spec.devices)

    def validate(self, errors: FieldErrors, obj: resource.ResourceClaimTemplate) -> None:
        from orchestra.objects.validation.devices import validate_claim_spec
        from orchestra.objects.validation.metadata import validate_template_metadata

        # A problem that is recorded in `errors.lenient` is an error in the Kubernetes REST API, but only a
        # warning in Orchestra's own gRPC API. Orchestra 0.4.0 accepted invalid metadata here, and its gRPC
        # clients must keep working.
        validate_template_metadata(errors.lenient, obj.spec.metadata, "spec.metadata")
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
