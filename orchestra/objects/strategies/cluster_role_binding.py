"""The API strategy for ClusterRoleBinding: its rules for writes, and how it is printed.

A ClusterRoleBinding grants a ClusterRole to users, groups and ServiceAccounts in the whole cluster. The base
class in `strategy.py` documents each attribute and hook of a strategy.
"""

from orchestra.objects.strategies import role_binding

# The texts for `explain` and OpenAPI, by message and field. The key "" describes the message itself.
DOCS = {
    "ClusterRoleBinding": {
        **role_binding.DOCS["RoleBinding"],
        "": "Gives a ClusterRole to its subjects, in all namespaces and for cluster-scoped resources.",
    },
    "RoleRef": role_binding.DOCS["RoleRef"],
    "Subject": role_binding.DOCS["Subject"],
}


class ClusterRoleBindingStrategy(role_binding.RoleBindingStrategy):
    """The strategy for ClusterRoleBindings. It inherits its validation and printing from RoleBindings."""

    # An update of a ClusterRoleBinding that does not exist creates it.
    allows_create_on_update = True
    docs = DOCS


# `strategy_of` in `strategy.py` looks up this variable by its name.
STRATEGY = ClusterRoleBindingStrategy()
