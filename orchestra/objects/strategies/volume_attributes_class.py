"""The API strategy for VolumeAttributesClass: its rules for writes, and how it is printed.

A VolumeAttributesClass holds settings of volumes, such as throughput, that can change while a volume is in
use. The base class `Strategy` documents the members that are overridden here. The API server uses the
instance `STRATEGY`.
"""

from orchestra.objects import names
from orchestra.objects.printers.ages import age
from orchestra.objects.strategies.strategy import Strategy
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import storage

# The texts for `kubectl explain` and OpenAPI, by type and field. The key "" describes the type itself.
DOCS = {
    "VolumeAttributesClass": {
        "": "Attributes of volumes that can change while they are in use, such as their throughput.",
        "driverName": "The CSI driver of the volumes.",
        "parameters": "Parameters for the driver. They cannot change: create another class.",
    },
}


class VolumeAttributesClassStrategy(Strategy[storage.VolumeAttributesClass]):
    """The strategy for VolumeAttributesClasses. driverName and parameters are immutable."""

    columns = ("NAME", "DRIVERNAME", "AGE")
    docs = DOCS

    def validate(self, errors: FieldErrors, obj: storage.VolumeAttributesClass) -> None:
        from orchestra.objects.validation.storage import validate_parameters

        # driverName must not be empty. In lower case, it must have the syntax of a label key.
        errors.check_required("driverName", obj.driverName, lambda text: names.qualified_name(text.lower()))
        if not obj.parameters:
            errors.required("parameters", "must contain at least one key/value pair")
        validate_parameters(errors, obj.parameters)

    def validate_update(
        self, errors: FieldErrors, new: storage.VolumeAttributesClass, old: storage.VolumeAttributesClass
    ) -> None:
        for field in ("driverName", "parameters"):
            if getattr(new, field) != getattr(old, field):
                errors.forbidden(field, f"updates to {field} are forbidden.")

    def table_row(self, obj: storage.VolumeAttributesClass, now_ns: int) -> list[str]:
        return [obj.metadata.name, obj.driverName, age(obj.metadata, now_ns)]


STRATEGY = VolumeAttributesClassStrategy()
