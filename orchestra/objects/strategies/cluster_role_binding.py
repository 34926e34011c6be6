"""The strategy for ClusterRoleBinding."""

from orchestra.objects.strategies import role_binding

DOCS = {
    "ClusterRoleBinding": {
        **role_binding.DOCS["RoleBinding"],
        "": "Gives a ClusterRole to its subjects, in all namespaces and for cluster-scoped resources.",
    },
    "RoleRef": role_binding.DOCS["RoleRef"],
    "Subject": role_binding.DOCS["Subject"],
}


class ClusterRoleBindingStrategy(role_binding.RoleBindingStrategy):
    allows_create_on_update = True
    docs = DOCS


STRATEGY = ClusterRoleBindingStrategy()
