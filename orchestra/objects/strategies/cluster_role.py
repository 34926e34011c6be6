"""The strategy for ClusterRole."""

from orchestra.objects.strategies import role
from orchestra.objects.validation.metadata import validate_label_selector
from orchestra.objects.validation.violations import FieldErrors
from orchestra.pb import rbac

DOCS = {
    "ClusterRole": {
        "": "Permissions that a RoleBinding grants in its namespace, or a ClusterRoleBinding in the whole "
        "cluster.",
        "aggregationRule": "If set, a controller replaces the rules with the combined rules of other "
        "ClusterRoles.",
        "rules": role.DOCS["Role"]["rules"],
    },
    "AggregationRule": {
        "clusterRoleSelectors": "Label selectors for the ClusterRoles whose rules are combined."
    },
    "PolicyRule": role.DOCS["PolicyRule"],
}


class ClusterRoleStrategy(role.RoleStrategy[rbac.ClusterRole]):
    """Validates the rules with the code for Roles, and additionally the aggregationRule."""

    allows_create_on_update = True
    docs = DOCS

    def validate(self, errors: FieldErrors, obj: rbac.ClusterRole) -> None:
        super().validate(errors, obj)
        path = "aggregationRule.clusterRoleSelectors"
        selectors = obj.aggregationRule.clusterRoleSelectors
        if obj.HasField("aggregationRule") and not selectors:
            errors.required(path, "at least one clusterRoleSelector required if aggregationRule is non-nil")
        for index, selector in enumerate(selectors):
            validate_label_selector(errors, selector, f"{path}[{index}]")


STRATEGY = ClusterRoleStrategy()
