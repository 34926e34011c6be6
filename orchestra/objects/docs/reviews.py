"""Documents the reviews of tokens and rights, and the request for a token."""

from collections.abc import Mapping

_ACCESS = {"spec": "The question.", "status": "The answer."}
_ASKED = {
    "nonResourceAttributes": "The request, if it is about a path.",
    "resourceAttributes": "The request, if it is about a resource.",
}
_SELECTOR = {
    "rawSelector": "The selector as a request's parameter has it.",
    "requirements": "The parsed selector, in place of rawSelector.",
}

REVIEW_DOCS: Mapping[str, Mapping[str, str]] = {
    "TokenReview": {"": "Asks whose a token is.", **_ACCESS},
    "TokenReviewSpec": {
        "": "The token to check.",
        "audiences": "The token has to be for one of these. By default it has to be for the cluster's API.",
        "token": "The bearer token.",
    },
    "TokenReviewStatus": {
        "": "Whose the token is.",
        "audiences": "Those of the wanted audiences that the token is for.",
        "authenticated": "Whether the token is valid.",
        "error": "Why the token is not valid.",
        "user": "The token's user.",
    },
    "UserInfo": {
        "": "An authenticated user.",
        "extra": "Further attributes, such as the pod to which its token is bound.",
        "groups": "The groups that it is in.",
        "uid": "Tells it from earlier users of the same name.",
        "username": "Its name.",
    },
    "SelfSubjectReview": {"": "Asks who the caller is.", "status": "The answer."},
    "SelfSubjectReviewStatus": {"": "Who the caller is.", "userInfo": "The user that the caller acts as."},
    "TokenRequest": {
        "": "Asks for a token of a ServiceAccount.",
        "spec": "The token's terms.",
        "status": "The token.",
    },
    "TokenRequestSpec": {
        "": "The terms of a token.",
        "audiences": "The services that are to accept the token. The default is the cluster's API.",
        "boundObjectRef": "The object with which the token ends.",
        "expirationSeconds": "How long the token lasts: at least 600, by default 3600.",
    },
    "BoundObjectReference": {
        "": "The object with which a token ends.",
        "apiVersion": "v1.",
        "kind": "Pod, Secret or Node.",
        "name": "The object's name.",
        "uid": "The request fails if the object has another uid.",
    },
    "TokenRequestStatus": {
        "": "A new token.",
        "expirationTimestamp": "When the token ends at the latest.",
        "token": "The bearer token.",
    },
    "SubjectAccessReview": {"": "Asks whether a user may do something.", **_ACCESS},
    "LocalSubjectAccessReview": {"": "Asks whether a user may do something in one namespace.", **_ACCESS},
    "SelfSubjectAccessReview": {"": "Asks whether the caller may do something.", **_ACCESS},
    "SubjectAccessReviewSpec": {
        "": "A user, and a request of that user.",
        "extra": "The user's further attributes. No right depends on them.",
        "groups": "All groups of the user: the server adds none.",
        "uid": "The user's uid. No right depends on it.",
        "user": "The user's name.",
        **_ASKED,
    },
    "SelfSubjectAccessReviewSpec": {"": "A request of the caller.", **_ASKED},
    "ResourceAttributes": {
        "": "A request about a resource.",
        "fieldSelector": "The request's field selector. It matters for a node that lists its pods.",
        "group": "The resource's API group, or * for all.",
        "labelSelector": "The request's label selector. No right depends on it.",
        "name": "The object's name. Empty means all objects.",
        "namespace": "The namespace. Empty means all namespaces, or a resource that has none.",
        "resource": "The resource in the plural, or * for all.",
        "subresource": "The subresource, such as log.",
        "verb": "A verb such as get, list or create, or * for all.",
        "version": "The API version. No right depends on it.",
    },
    "FieldSelectorAttributes": {"": "The field selector of a request.", **_SELECTOR},
    "LabelSelectorAttributes": {"": "The label selector of a request.", **_SELECTOR},
    "FieldSelectorRequirement": {
        "": "One requirement on a field.",
        "key": "The field's path.",
        "operator": "In, NotIn, Exists or DoesNotExist.",
        "values": "The values for In and NotIn.",
    },
    "NonResourceAttributes": {
        "": "A request about a path that is no resource.",
        "path": "The path, such as /metrics.",
        "verb": "The HTTP method in lower case.",
    },
    "SubjectAccessReviewStatus": {
        "": "Whether a request would be allowed.",
        "allowed": "Whether the user may make the request.",
        "denied": "Whether a rule forbids the request. Roles only allow, so it is never set.",
        "evaluationError": "Why the user's roles could not be checked.",
        "reason": "The binding that allows the request.",
    },
    "SelfSubjectRulesReview": {"": "Asks what the caller may do in a namespace.", **_ACCESS},
    "SelfSubjectRulesReviewSpec": {"": "Where the rules are to hold.", "namespace": "The namespace."},
    "SubjectRulesReviewStatus": {
        "": "The rules of the caller's roles.",
        "evaluationError": "Why some rules could not be listed.",
        "incomplete": "Whether the caller may do more than the rules say, as a node may.",
        "nonResourceRules": "The rules about paths.",
        "resourceRules": "The rules about resources.",
    },
    "ResourceRule": {
        "": "What the caller may do with some resources.",
        "apiGroups": "The API groups of the resources.",
        "resourceNames": "The names of the objects. Empty means all.",
        "resources": "The resources and subresources.",
        "verbs": "The allowed verbs.",
    },
    "NonResourceRule": {
        "": "What the caller may do with some paths.",
        "nonResourceURLs": "The paths. A final * stands for any rest.",
        "verbs": "The allowed methods, in lower case.",
    },
}
