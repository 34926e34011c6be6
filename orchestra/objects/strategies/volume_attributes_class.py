"""The strategy for VolumeAttributesClass."""

from orchestra.objects import names
from orchestra.objects.printers.ages import age
from orchestra.objects.strategies.strategy import Strategy
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import storage

DOCS = {
    "VolumeAttributesClass": {
        "": "Attributes of volumes that can change while they are in use, such as their throughput.",
        "driverName": "The CSI driver of the volumes.",
        "parameters": "Parameters for the driver. They cannot change: create another class.",
    },
}


class VolumeAttributesClassStrategy(Strategy[storage.VolumeAttributesClass]):
    """driverName and parameters are immutable."""

    columns = ("NAME", "DRIVERNAME", "AGE")
    docs = DOCS

    def validate(self, errors: FieldErrors, obj: storage.VolumeAttributesClass) -> None:
        from orchestra.objects.validation.storage import validate_parameters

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
