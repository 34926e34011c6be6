"""The strategy for ConfigMap."""

from collections.abc import Sequence

from orchestra.objects.kinds import ApiObject
from orchestra.objects.printers.ages import age
from orchestra.objects.printers.description import Description
from orchestra.objects.strategies.strategy import Strategy
from orchestra.objects.validation.config_data import BYTES_MAX, check_immutable, check_keys
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import core

DOCS = {
    "ConfigMap": {
        "": "Configuration that pods read as environment variables or files.",
        "binaryData": "Binary values by key, in base64. A key cannot also be in data.",
        "data": "Text values by key. In a volume, each key is a file.",
        "immutable": "If true, neither the data nor this field can change.",
    },
}


class ConfigMapStrategy(Strategy[core.ConfigMap]):
    """Behaves like Kubernetes' ValidateConfigMap and ValidateConfigMapUpdate."""

    columns = ("NAME", "DATA", "AGE")
    docs = DOCS

    def validate(self, errors: FieldErrors, obj: core.ConfigMap) -> None:
        check_keys(errors, "data", obj.data)
        check_keys(errors, "binaryData", obj.binaryData)
        for key in obj.data:
            if key in obj.binaryData:
                errors.invalid(f"data[{key}]", key, f"duplicate of key present in binaryData[{key}]")
        size = sum(len(text.encode()) for text in obj.data.values())
        if size + sum(map(len, obj.binaryData.values())) > BYTES_MAX:
            # The limit applies to the whole object, so the error has no field path.
            errors.too_long(path="", limit_bytes=BYTES_MAX)

    def validate_update(self, errors: FieldErrors, new: core.ConfigMap, old: core.ConfigMap) -> None:
        changed = {"data": new.data != old.data, "binaryData": new.binaryData != old.binaryData}
        check_immutable(errors, new, old, changed)

    def table_row(self, obj: core.ConfigMap, now_ns: int) -> list[str]:
        return [obj.metadata.name, str(len(obj.data) + len(obj.binaryData)), age(obj.metadata, now_ns)]

    def describe(self, out: Description, obj: core.ConfigMap, related: Sequence[ApiObject]) -> None:
        out.metadata(obj.metadata)
        out.title("Data")
        for key in sorted(obj.data):
            out.line(f"{key}:")
            out.line("----")
            for line in obj.data[key].split("\n"):
                out.line(line.expandtabs())
            out.line("")
        out.title("BinaryData")
        for key in sorted(obj.binaryData):
            out.line(f"{key}: {len(obj.binaryData[key])} bytes")
        out.line("")


STRATEGY = ConfigMapStrategy()
