"""Field documentation for the API types that refer from one object to another."""

from collections.abc import Mapping

REFERENCE_DOCS: Mapping[str, Mapping[str, str]] = {
    "LocalObjectReference": {
        "": "An object in the same namespace.",
        "name": "The object's name.",
    },
    "SecretReference": {
        "": "A secret in any namespace.",
        "name": "The secret's name.",
        "namespace": "The secret's namespace.",
    },
    "ObjectReference": {
        "": "An object of any kind.",
        "apiVersion": "The object's API version.",
        "fieldPath": "The part of the object that is referred to, such as spec.containers{web}.",
        "kind": "The object's kind.",
        "name": "The object's name.",
        "namespace": "The object's namespace.",
        "resourceVersion": "The version of the object that is referred to.",
        "uid": "The object's uid.",
    },
    "TypedLocalObjectReference": {
        "": "An object of any kind in the same namespace.",
        "apiGroup": "The object's API group. Unset for the core group.",
        "kind": "The object's kind.",
        "name": "The object's name.",
    },
    "TypedObjectReference": {
        "": "An object of any kind, in this namespace or another.",
        "apiGroup": "The object's API group. Unset for the core group.",
        "kind": "The object's kind.",
        "name": "The object's name.",
        "namespace": "The object's namespace. Default: the namespace of the referring object.",
    },
    "ParentReference": {
        "": "The object that owns an IPAddress.",
        "group": "The object's API group.",
        "name": "The object's name.",
        "namespace": "The object's namespace.",
        "resource": "The plural of the object's kind, such as services.",
    },
    "ObjectFieldSelector": {
        "": "A field of the pod.",
        "apiVersion": "The version that the path is written for. Default v1.",
        "fieldPath": "The field's path, such as metadata.name or metadata.labels['app'].",
    },
    # The fields of these RBAC types are documented in the strategies of their kinds.
    "Subject": {
        "": "A user, a group or a service account.",
    },
    "RoleRef": {
        "": "The role that a binding grants.",
    },
    "AggregationRule": {
        "": "Selects the cluster roles whose rules are combined into this cluster role.",
    },
}
