"""The strategy for CSIStorageCapacity."""

from collections.abc import Iterator

from orchestra.base.errors import Violation
from orchestra.objects import names
from orchestra.objects.docs.csi import CSI_DOCS
from orchestra.objects.strategies.strategy import Strategy
from orchestra.objects.times import format_time
from orchestra.objects.validation.metadata import validate_label_selector
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import storage


class CsiStorageCapacityStrategy(Strategy[storage.CSIStorageCapacity]):
    """nodeTopology and storageClassName are immutable."""

    update_requires_resource_version = True
    columns = ("NAME", "CREATED AT")
    docs = CSI_DOCS

    def validate(self, errors: FieldErrors, obj: storage.CSIStorageCapacity) -> None:
        validate_label_selector(errors, obj.nodeTopology, "nodeTopology")
        errors.check("storageClassName", obj.storageClassName, names.dns_subdomain)
        if obj.HasField("capacity"):
            errors.quantity("capacity", obj.capacity.string)

    def validate_update(
        self, errors: FieldErrors, new: storage.CSIStorageCapacity, old: storage.CSIStorageCapacity
    ) -> None:
        presence_changed = new.HasField("nodeTopology") != old.HasField("nodeTopology")
        if presence_changed or new.nodeTopology != old.nodeTopology:
            errors.immutable("nodeTopology", new.nodeTopology)
        if new.storageClassName != old.storageClassName:
            errors.immutable("storageClassName", new.storageClassName)

    def warnings(self, obj: storage.CSIStorageCapacity) -> Iterator[Violation]:
        from orchestra.objects.validation.deprecations import WARNING_BY_DEPRECATED_LABEL, expression_warnings

        yield from expression_warnings(obj.nodeTopology.matchExpressions, "nodeTopology")
        for key in sorted(WARNING_BY_DEPRECATED_LABEL.keys() & obj.nodeTopology.matchLabels):
            yield Violation(f"nodeTopology.matchLabels.{key}", WARNING_BY_DEPRECATED_LABEL[key])

    def table_row(self, obj: storage.CSIStorageCapacity, now_ns: int) -> list[str]:
        return [obj.metadata.name, format_time(obj.metadata.creationTimestamp)]


STRATEGY = CsiStorageCapacityStrategy()
