"""The strategy for StorageClass."""

from collections.abc import Iterable, Iterator, Mapping, Sequence

from orchestra.base.errors import Violation
from orchestra.objects import names
from orchestra.objects.defaults import set_if_empty
from orchestra.objects.kinds import ApiObject
from orchestra.objects.printers.ages import age
from orchestra.objects.printers.description import Description
from orchestra.objects.strategies.strategy import Strategy
from orchestra.objects.validation.violations import FieldErrors
from orchestra.objects.volumes import (
    FOLDER_PARAMETER,
    PROVISIONER,
    REPLICATION_PARAMETER,
    SOURCE_PARAMETER,
    SOURCE_TYPES,
    SPACE_ANNOTATION,
    SPACE_RULES,
    SYNCHRONOUS,
    is_default,
    space_rule,
)
from orchestra.pb import storage

DOCS = {
    "StorageClass": {
        "": "A way to provision volumes, which claims select by name.",
        "allowVolumeExpansion": "Whether claims can be expanded.",
        "allowedTopologies": "Where volumes can be provisioned.",
        "mountOptions": "Mount options of the class's volumes.",
        "parameters": "Parameters for the provisioner.",
        "provisioner": "The provisioner that creates the volumes.",
        "reclaimPolicy": "What happens to a volume when its claim is deleted: Delete (the default) or "
        "Retain.",
        "volumeBindingMode": "Immediate (the default), or WaitForFirstConsumer, which binds a claim when a "
        "pod uses it.",
    },
}
_BINDING_MODES = ("Immediate", "WaitForFirstConsumer")


class StorageClassStrategy(Strategy[storage.StorageClass]):
    columns = ("NAME", "PROVISIONER", "RECLAIMPOLICY", "VOLUMEBINDINGMODE", "ALLOWVOLUMEEXPANSION", "AGE")
    docs = DOCS

    def set_defaults(self, obj: storage.StorageClass) -> None:
        set_if_empty(obj, "reclaimPolicy", "Delete")
        set_if_empty(obj, "volumeBindingMode", "Immediate")

    def validate_before_defaults(
        self, errors: FieldErrors, obj: storage.StorageClass, old: storage.StorageClass | None
    ) -> None:
        # An explicit "" is an error, while an unset field gets the default.
        errors.not_empty_if_set(path="", message=obj, field="volumeBindingMode")

    def validate(self, errors: FieldErrors, obj: storage.StorageClass) -> None:
        from orchestra.objects.validation.storage import validate_parameters

        errors.check_required("provisioner", obj.provisioner, lambda text: names.qualified_name(text.lower()))
        validate_parameters(errors, obj.parameters)
        folder = obj.parameters.get(FOLDER_PARAMETER, "/")
        if obj.provisioner == PROVISIONER and (not folder.startswith("/") or ".." in folder.split("/")):
            errors.invalid(f"parameters[{FOLDER_PARAMETER}]", folder, "must be an absolute path without '..'")
        if obj.provisioner == PROVISIONER and SOURCE_PARAMETER in obj.parameters:
            source = obj.parameters[SOURCE_PARAMETER]
            errors.one_of(f"parameters[{SOURCE_PARAMETER}]", source, SOURCE_TYPES, optional=False)
        errors.one_of(
            f"metadata.annotations[{SPACE_ANNOTATION}]", space_rule(obj), SPACE_RULES, optional=False
        )
        errors.one_of("reclaimPolicy", obj.reclaimPolicy, ("Delete", "Retain"))
        errors.one_of("volumeBindingMode", obj.volumeBindingMode, _BINDING_MODES, optional=False)
        _validate_topologies(errors, obj)

    def validate_create(self, errors: FieldErrors, obj: storage.StorageClass) -> None:
        # Parameters are immutable, so an update need not check them.
        if obj.provisioner == PROVISIONER and obj.parameters:
            _validate_replication(errors, obj.parameters)

    def validate_update(
        self, errors: FieldErrors, new: storage.StorageClass, old: storage.StorageClass
    ) -> None:
        if new.parameters != old.parameters:
            errors.immutable("parameters", dict(new.parameters) or None)
        for field in ("provisioner", "reclaimPolicy", "volumeBindingMode"):
            if getattr(new, field) != getattr(old, field):
                errors.immutable(field, getattr(new, field))

    def warnings(self, obj: storage.StorageClass) -> Iterator[Violation]:
        from orchestra.objects.validation.deprecations import WARNING_BY_DEPRECATED_LABEL

        for index, term in enumerate(obj.allowedTopologies):
            for number, expression in enumerate(term.matchLabelExpressions):
                if expression.key in WARNING_BY_DEPRECATED_LABEL:
                    path = f"allowedTopologies[{index}].matchLabelExpressions[{number}].key"
                    yield Violation(path, WARNING_BY_DEPRECATED_LABEL[expression.key])

    def table_row(self, obj: storage.StorageClass, now_ns: int) -> list[str]:
        return [
            obj.metadata.name + (" (default)" if is_default(obj) else ""),
            obj.provisioner,
            obj.reclaimPolicy or "Delete",
            obj.volumeBindingMode or "<unset>",
            str(obj.allowVolumeExpansion).lower(),
            age(obj.metadata, now_ns),
        ]

    def table_rows(self, objects: Iterable[storage.StorageClass], now_ns: int) -> Iterator[list[str]]:
        """Of several classes that are marked as the default, shows only the one that claims get as such."""
        from orchestra.objects.volumes.matching import default_class

        classes = list(objects)
        default = default_class(classes)
        for each in classes:
            row = self.table_row(each, now_ns)
            yield row if each.metadata.name == default else [each.metadata.name, *row[1:]]

    def describe(self, out: Description, obj: storage.StorageClass, related: Sequence[ApiObject]) -> None:
        out.name_and_namespace(obj.metadata)
        out.field("IsDefaultClass", "Yes" if is_default(obj) else "No")
        out.annotations(obj.metadata.annotations)
        out.field("Provisioner", obj.provisioner)
        parameters = ",".join(f"{key}={obj.parameters[key]}" for key in sorted(obj.parameters))
        out.field("Parameters", parameters or "<none>")
        expands = str(obj.allowVolumeExpansion) if obj.HasField("allowVolumeExpansion") else "<unset>"
        out.field("AllowVolumeExpansion", expands)
        out.values("MountOptions", obj.mountOptions)
        out.field("ReclaimPolicy", obj.reclaimPolicy)
        out.field("VolumeBindingMode", obj.volumeBindingMode)


def _validate_replication(errors: FieldErrors, parameters: Mapping[str, str]) -> None:
    """Checks the parameters of mirrored volumes, so that a mistake never gives a volume with one copy."""
    from orchestra.objects.volumes.copies import REPLICATED_PARAMETERS, seconds_of

    synchronous = f"`{REPLICATION_PARAMETER}: {SYNCHRONOUS}`"
    replication = parameters.get(REPLICATION_PARAMETER)
    if replication is not None:
        errors.one_of(f"parameters[{REPLICATION_PARAMETER}]", replication, (SYNCHRONOUS,), optional=False)
        for name in sorted(REPLICATED_PARAMETERS.keys() & parameters.keys()):
            errors.forbidden(f"parameters[{name}]", f"may not be used with {synchronous}")
    if not parameters.keys() - {REPLICATION_PARAMETER, *REPLICATED_PARAMETERS}:
        # Each master creates the built-in classes, and should not load the module below for them.
        return
    from orchestra.objects.volumes.drbd import REPLACE_SECONDS, VERIFY_SECONDS

    for name in (REPLACE_SECONDS, VERIFY_SECONDS):
        if name not in parameters:
            continue
        if replication is None:
            errors.forbidden(f"parameters[{name}]", f"may only be used with {synchronous}")
        elif not seconds_of(parameters[name]):
            errors.invalid(f"parameters[{name}]", parameters[name], "must be a number from 1 to 999999999")


def _validate_topologies(errors: FieldErrors, obj: storage.StorageClass) -> None:
    # The terms seen so far, in a form that ignores order. Kubernetes reports an empty term as a duplicate.
    terms: set[frozenset[object]] = {frozenset()}
    for index, term in enumerate(obj.allowedTopologies):
        term_path = f"allowedTopologies[{index}].matchLabelExpressions"
        seen_keys = set[str]()
        for number, expression in enumerate(term.matchLabelExpressions):
            path = f"{term_path}[{number}]"
            seen_values = set[str]()
            errors.check(f"{path}.key", expression.key, names.qualified_name)
            errors.require_fields(path, expression, "values")
            errors.unique(f"{path}.key", expression.key, seen_keys)
            for value_index, value in enumerate(expression.values):
                errors.unique(f"{path}.values[{value_index}]", value, seen_values)
        canonical_term = frozenset((each.key, frozenset(each.values)) for each in term.matchLabelExpressions)
        if canonical_term in terms:
            errors.duplicate(term_path, term)
        terms.add(canonical_term)


STRATEGY = StorageClassStrategy()
