"""Validates and prints CSINodes, like the REST strategy of this kind in kube-apiserver.

A CSINode lists the CSI drivers that are installed on a node. The base class in `strategy.py` documents each
attribute and hook of a strategy.
"""

from orchestra.objects import names
from orchestra.objects.docs.csi import CSI_DOCS
from orchestra.objects.printers.ages import age
from orchestra.objects.strategies.strategy import Strategy
from orchestra.objects.validation.field_checks import check_not_empty, with_paths
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import storage

_NODE_ID_LENGTH_MAX = 256


class CsiNodeStrategy(Strategy[storage.CSINode]):
    """The strategy for CSINodes. An update may add and remove drivers, and change their `allocatable`."""

    update_requires_resource_version = True
    # Objects of this kind have no metadata.generation.
    has_generation = False
    columns = ("NAME", "DRIVERS", "AGE")
    # The descriptions of the fields, for `orchestra explain`.
    docs = CSI_DOCS

    def validate(self, errors: FieldErrors, obj: storage.CSINode) -> None:
        drivers = set[str]()
        # `with_paths` yields each item with its field path, such as "spec.drivers[0]".
        for path, driver in with_paths("spec.drivers", obj.spec.drivers):
            # Adds an error if the name is empty, or if the validator `names.driver_name` rejects it.
            errors.check_required(f"{path}.name", driver.name, names.driver_name)
            # `unique` adds an error if the name is in `drivers` already, and puts it there.
            errors.unique(f"{path}.name", driver.name, drivers)
            # `check_not_empty` adds an error for an empty value, and returns whether the value is set.
            if (
                check_not_empty(errors, f"{path}.nodeID", driver.nodeID)
                and len(driver.nodeID) > _NODE_ID_LENGTH_MAX
            ):
                errors.invalid(
                    f"{path}.nodeID", driver.nodeID, f"must be {_NODE_ID_LENGTH_MAX} characters or less"
                )
            errors.at_least(f"{path}.allocatable.count", driver.allocatable.count, 0)
            keys = set[str]()
            for key in driver.topologyKeys:
                errors.check_required(path, key, names.qualified_name)
                errors.unique(path, key, keys)

    def validate_update(self, errors: FieldErrors, new: storage.CSINode, old: storage.CSINode) -> None:
        from orchestra.objects.codec.zero_values import same

        before = {driver.name: driver for driver in old.spec.drivers}
        for driver in new.spec.drivers:
            # A node updates `allocatable` if the CSIDriver has nodeAllocatableUpdatePeriodSeconds.
            old_driver = before.get(driver.name, driver)
            expected = storage.CSINodeDriver(
                name=driver.name,
                nodeID=old_driver.nodeID,
                topologyKeys=old_driver.topologyKeys,
                allocatable=driver.allocatable if driver.HasField("allocatable") else None,
            )
            # Unlike `==`, `same` treats an unset field as equal to its zero value, such as "". It does so
            # only for fields that are not pointers in Kubernetes' Go types.
            if not same(driver, expected):
                errors.immutable("spec.drivers", driver)

    def table_row(self, obj: storage.CSINode, now_ns: int) -> list[str]:
        return [obj.metadata.name, str(len(obj.spec.drivers)), age(obj.metadata, now_ns)]


STRATEGY = CsiNodeStrategy()
