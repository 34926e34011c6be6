"""The strategy for PriorityClass."""

from orchestra.objects.defaults import set_if_empty
from orchestra.objects.pods.admission import priorities
from orchestra.objects.printers.ages import age
from orchestra.objects.strategies.strategy import Strategy
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import scheduling

DOCS = {
    "PriorityClass": {
        "": "The priority of pods that name the class in spec.priorityClassName. Pods with a higher "
        "priority are scheduled first and evicted last.",
        "description": "A human-readable note on when to use the class.",
        "globalDefault": "Whether pods without a class get this one. Only one class can be the default.",
        "preemptionPolicy": "Whether pods of the class can preempt others: PreemptLowerPriority or Never.",
        "value": "The priority, up to 1000000000. It cannot change.",
    },
}


class PriorityClassStrategy(Strategy[scheduling.PriorityClass]):
    """The value is immutable, because each new pod copies it."""

    has_generation = True
    columns = ("NAME", "VALUE", "GLOBAL-DEFAULT", "AGE", "PREEMPTIONPOLICY")
    docs = DOCS

    def set_defaults(self, obj: scheduling.PriorityClass) -> None:
        set_if_empty(obj, "preemptionPolicy", "PreemptLowerPriority")

    def validate_before_defaults(
        self, errors: FieldErrors, obj: scheduling.PriorityClass, old: scheduling.PriorityClass | None
    ) -> None:
        # An explicit "" is an error, which could no longer be seen after the default has replaced it.
        if obj.HasField("preemptionPolicy") and not obj.preemptionPolicy:
            errors.required("preemptionPolicy", "leave the field out for its default")

    def validate(self, errors: FieldErrors, obj: scheduling.PriorityClass) -> None:
        # The built-in classes, such as system-node-critical, are exempt from the rules below.
        built_in = priorities.SYSTEM_CLASSES.get(obj.metadata.name)
        if built_in is not None and (obj.value, obj.globalDefault) == (built_in.value, False):
            return
        if obj.metadata.name.startswith("system-"):
            errors.forbidden(
                "metadata.name",
                "priority class names with 'system-' prefix are reserved for system use only",
            )
        if obj.value > priorities.USER_PRIORITY_MAX:
            errors.forbidden(
                "value", f"maximum allowed value of a user defined priority is {priorities.USER_PRIORITY_MAX}"
            )
        errors.one_of("preemptionPolicy", obj.preemptionPolicy, ("PreemptLowerPriority", "Never"))

    def validate_update(
        self, errors: FieldErrors, new: scheduling.PriorityClass, old: scheduling.PriorityClass
    ) -> None:
        if new.value != old.value:
            errors.forbidden("value", "field is immutable: it may not be changed in an update")
        if new.preemptionPolicy != old.preemptionPolicy:
            errors.immutable("preemptionPolicy", new.preemptionPolicy)

    def table_row(self, obj: scheduling.PriorityClass, now_ns: int) -> list[str]:
        default = str(obj.globalDefault).lower()
        return [obj.metadata.name, str(obj.value), default, age(obj.metadata, now_ns), obj.preemptionPolicy]


STRATEGY = PriorityClassStrategy()
