"""What `explain` says of CustomResourceDefinitions and APIServices."""

DEFINITION_DOCS = {
    "CustomResourceDefinition": {
        "": "Defines a kind of its own for the API. Its name is PLURAL.GROUP.",
    },
    "CustomResourceDefinitionSpec": {
        "": "The names, versions and fields of a kind.",
        "conversion": "How objects are converted between the versions.",
        "group": "The API group, a domain with at least one dot.",
        "names": "The kind's names.",
        "preserveUnknownFields": "Has to be false. Schemas have x-kubernetes-preserve-unknown-fields for "
        "this.",
        "scope": "Namespaced or Cluster.",
        "versions": "The forms of the kind. Exactly one is stored.",
    },
    "CustomResourceDefinitionNames": {
        "": "The names of a kind.",
        "categories": "The groups of resources that include it, such as all.",
        "kind": "The name in manifests.",
        "listKind": "The kind of lists. The default is the kind followed by List.",
        "plural": "The resource's name in paths, in lower case.",
        "shortNames": "Abbreviations for the command line.",
        "singular": "The name of one object. The default is the kind in lower case.",
    },
    "CustomResourceDefinitionVersion": {
        "": "One form of a kind.",
        "additionalPrinterColumns": "The columns of `get` after the name.",
        "deprecated": "Whether requests for this version get a warning.",
        "deprecationWarning": "The text of that warning.",
        "name": "The version, such as v1.",
        "schema": "The fields of the objects.",
        "selectableFields": "The fields that selectors can name; at most 8.",
        "served": "Whether the API has this version.",
        "storage": "Whether objects are stored in this version.",
        "subresources": "The parts that are written on their own.",
    },
    "CustomResourceValidation": {
        "": "The fields of a kind's objects.",
        "openAPIV3Schema": "A structural schema in OpenAPI 3.0, with Kubernetes' extensions.",
    },
    "CustomResourceSubresources": {
        "": "The parts of an object that are written on their own.",
        "scale": "If set, the kind can be scaled.",
        "status": "If set, the status is written only through the subresource.",
    },
    "CustomResourceSubresourceStatus": {
        "": "Switches the subresource status on. It has no settings.",
    },
    "CustomResourceSubresourceScale": {
        "": "Says where the fields of a Scale are in an object.",
        "labelSelectorPath": "The selector of the pods as text, below .spec or .status.",
        "specReplicasPath": "The wanted replicas, below .spec.",
        "statusReplicasPath": "The present replicas, below .status.",
    },
    "CustomResourceColumnDefinition": {
        "": "A column of `get`.",
        "description": "What the column shows.",
        "format": "A format of OpenAPI, such as int32.",
        "jsonPath": "The field that is shown, such as .spec.size.",
        "name": "The header.",
        "priority": "Columns above 0 are only shown with -o wide.",
        "type": "integer, number, string, boolean or date.",
    },
    "SelectableField": {
        "": "A field that selectors can name.",
        "jsonPath": "The path of a string, a boolean or an integer, such as .spec.color.",
    },
    "CustomResourceConversion": {
        "": "How objects are converted between versions.",
        "strategy": "None (the default) changes only apiVersion; Webhook asks a server.",
        "webhook": "For the strategy Webhook.",
    },
    "WebhookConversion": {
        "": "A server that converts objects.",
        "clientConfig": "How to reach the server.",
        "conversionReviewVersions": "The versions of ConversionReview that it reads, the preferred one "
        "first.",
    },
    "WebhookClientConfig": {
        "": "How to reach a webhook: by a URL or through a Service.",
        "caBundle": "The authorities that may have signed the server's certificate, in PEM.",
        "service": "A Service of the cluster.",
        "url": "An https URL without a user, a query or a fragment.",
    },
    "ServiceReference": {
        "": "A path on a port of a Service.",
        "name": "The Service's name.",
        "namespace": "The Service's namespace.",
        "path": "The path of the requests.",
        "port": "The Service's port. The default is 443.",
    },
    "CustomResourceDefinitionStatus": {
        "": "Whether and how the kind is served.",
        "acceptedNames": "The names under which it is served.",
        "storedVersions": "Every version in which objects may be stored.",
    },
    "CustomResourceDefinitionCondition": {
        "": "One aspect of a definition's state.",
        "type": "The aspect, such as Established or NamesAccepted.",
    },
}

API_SERVICE_DOCS = {
    "APIService": {
        "": "Names the server of one version of an API group. Its name is VERSION.GROUP.",
    },
    "APIServiceSpec": {
        "": "The part of the API, and its server.",
        "caBundle": "The authorities that may have signed the server's certificate, in PEM.",
        "group": "The API group.",
        "groupPriorityMinimum": "Groups with a higher number come first in discovery. From 1 to 20000.",
        "insecureSkipTLSVerify": "Whether any certificate of the server is accepted.",
        "service": "The server. Absent for the masters themselves.",
        "version": "The version.",
        "versionPriority": "Versions with a higher number come first in their group. From 1 to 1000.",
    },
    "ServiceReference": {
        "": "A port of a Service.",
        "name": "The Service's name.",
        "namespace": "The Service's namespace.",
        "port": "The Service's port. The default is 443.",
    },
    "APIServiceStatus": {
        "": "Whether the server answers.",
    },
    "APIServiceCondition": {
        "": "One aspect of an APIService's state.",
        "type": "The aspect, such as Available.",
    },
}
