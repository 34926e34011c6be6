"""The strategy for PriorityLevelConfiguration."""

import math
from typing import Any

from orchestra.objects.defaults import set_if_absent
from orchestra.objects.docs.flow_control import FLOW_CONTROL_DOCS
from orchestra.objects.policies.flow_defaults import CATCH_ALL, DEFAULT_PRIORITY_LEVELS
from orchestra.objects.printers.ages import age
from orchestra.objects.strategies.strategy import Strategy
from orchestra.objects.validation.field_checks import (
    check_not_empty,
    check_supported,
    validate_condition_types,
)
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import flowcontrol

Level = flowcontrol.PriorityLevelConfiguration

# The fields of a QueuingConfiguration, with their defaults.
_QUEUING_DEFAULTS = {"queues": 64, "handSize": 8, "queueLengthLimit": 50}
_QUEUES_MAX = 10**7
# API Priority and Fairness assigns `handSize` of the queues (a "hand") to each flow of requests, based on a
# hash of the flow. Choosing them takes log2(queues) * handSize bits of the hash, which must not exceed this.
_HASH_BITS = 60


class PriorityLevelStrategy(Strategy[Level]):
    metadata_writable_via_status = ()
    columns = ("NAME", "TYPE", "NOMINALCONCURRENCYSHARES", "QUEUES", "HANDSIZE", "QUEUELENGTHLIMIT", "AGE")
    docs = FLOW_CONTROL_DOCS

    def set_defaults(self, obj: Level) -> None:
        spec: Any = obj.spec
        for field, shares in (("limited", 30), ("exempt", 0)):
            if spec.HasField(field):
                set_if_absent(getattr(spec, field), "nominalConcurrencyShares", shares)
                set_if_absent(getattr(spec, field), "lendablePercent", 0)
        response = spec.limited.limitResponse
        if response.HasField("queuing"):
            for field, value in _QUEUING_DEFAULTS.items():
                setattr(response.queuing, field, getattr(response.queuing, field) or value)

    def validate(self, errors: FieldErrors, obj: Level) -> None:
        from orchestra.objects.codec.zero_values import same

        spec = obj.spec
        if (obj.metadata.name == "exempt") != (spec.type == "Exempt"):
            errors.invalid("spec.type", spec.type, "must be 'Exempt' if and only if `name` is 'exempt'")
        # The built-in level "catch-all" must keep its default spec.
        if obj.metadata.name == CATCH_ALL and not same(spec, DEFAULT_PRIORITY_LEVELS[CATCH_ALL].spec):
            errors.invalid("spec", spec, f"spec of '{CATCH_ALL}' must equal the fixed value")
        if not check_supported(errors, "spec.type", spec.type, ("Exempt", "Limited")):
            return
        if spec.type == "Exempt":
            if spec.HasField("limited"):
                errors.forbidden("spec.limited", "must be nil if the type is not Limited")
            _validate_concurrency_share(errors, spec.exempt, "spec.exempt")
            return
        if spec.HasField("exempt"):
            errors.forbidden("spec.exempt", "must be nil if the type is Limited")
        if check_not_empty(
            errors, "spec.limited", spec.HasField("limited"), "must not be empty when type is Limited"
        ):
            _validate_concurrency_share(errors, spec.limited, "spec.limited")
            errors.at_least("spec.limited.borrowingLimitPercent", spec.limited.borrowingLimitPercent, 0)
            _validate_limit_response(errors, spec.limited.limitResponse, "spec.limited.limitResponse")

    def validate_status_update(self, errors: FieldErrors, new: Level, old: Level) -> None:
        validate_condition_types(errors, new.status.conditions)

    def table_row(self, obj: Level, now_ns: int) -> list[str]:
        limited = obj.spec.limited
        response = limited.limitResponse
        return [
            obj.metadata.name,
            obj.spec.type,
            str(limited.nominalConcurrencyShares) if obj.spec.HasField("limited") else "<none>",
            *(
                str(getattr(response.queuing, field)) if response.HasField("queuing") else "<none>"
                for field in _QUEUING_DEFAULTS
            ),
            age(obj.metadata, now_ns),
        ]


def _validate_concurrency_share(
    errors: FieldErrors,
    share: flowcontrol.LimitedPriorityLevelConfiguration | flowcontrol.ExemptPriorityLevelConfiguration,
    path: str,
) -> None:
    errors.at_least(f"{path}.nominalConcurrencyShares", share.nominalConcurrencyShares, 0)
    if not 0 <= share.lendablePercent <= 100:
        errors.invalid(
            f"{path}.lendablePercent", share.lendablePercent, "must be between 0 and 100, inclusive"
        )


def _validate_limit_response(errors: FieldErrors, response: flowcontrol.LimitResponse, path: str) -> None:
    if not check_supported(errors, f"{path}.type", response.type, ("Queue", "Reject")):
        return
    path = f"{path}.queuing"
    queuing = response.queuing
    if response.type == "Reject":
        if response.HasField("queuing"):
            errors.forbidden(path, "must be nil if limited.limitResponse.type is not Queue")
        return
    if not check_not_empty(
        errors, path, response.HasField("queuing"), "must not be empty if limited.limitResponse.type is Queue"
    ):
        return
    for field in _QUEUING_DEFAULTS:
        if getattr(queuing, field) <= 0:
            errors.invalid(f"{path}.{field}", getattr(queuing, field), "must be positive")
    if queuing.queues > _QUEUES_MAX:
        errors.invalid(f"{path}.queues", queuing.queues, f"must not be greater than {_QUEUES_MAX}")
    if queuing.handSize > queuing.queues:
        errors.invalid(
            f"{path}.handSize", queuing.handSize, f"should not be greater than queues ({queuing.queues})"
        )
    elif queuing.handSize > 0 and math.log2(queuing.queues) * queuing.handSize > _HASH_BITS:
        detail = (
            f"is too large for {queuing.queues} queues: dealing a hand may take at most {_HASH_BITS} bits"
        )
        errors.invalid(f"{path}.handSize", queuing.handSize, detail)


STRATEGY = PriorityLevelStrategy()
