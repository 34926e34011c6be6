"""What `explain` says of webhooks and admission policies."""

_RULE = {
    "operations": "CREATE, UPDATE, DELETE and CONNECT, or `*` alone.",
    "apiGroups": "The API groups, or `*` alone.",
    "apiVersions": "The versions, or `*` alone.",
    "resources": "The resources, such as pods or pods/log. `*` stands for every resource or every "
    "subresource.",
    "scope": "Cluster, Namespaced, or `*` (the default).",
}
_WEBHOOK = {
    "admissionReviewVersions": "The versions of AdmissionReview that the server reads, the preferred "
    "one first.",
    "clientConfig": "How to reach the server.",
    "failurePolicy": "What happens to a write if the call fails: Fail (the default) or Ignore.",
    "matchConditions": "Only writes for which all of these hold; at most 64.",
    "matchPolicy": "Equivalent (the default) also matches other versions of a resource; Exact does not.",
    "name": "A name with at least three labels, such as check.example.com.",
    "namespaceSelector": "Only writes in namespaces with these labels.",
    "objectSelector": "Only writes of objects with these labels.",
    "rules": "The writes that it sees.",
    "sideEffects": "Whether a call changes anything else: None, or NoneOnDryRun.",
    "timeoutSeconds": "How long a call may take, from 1 to 30. The default is 10.",
}
ADMISSION_DOCS = {
    "MutatingWebhookConfiguration": {
        "": "Servers that are asked to change objects before they are stored.",
        "webhooks": "The servers, which are called in turn.",
    },
    "ValidatingWebhookConfiguration": {
        "": "Servers that are asked whether a write is allowed.",
        "webhooks": "The servers. Each of them can refuse.",
    },
    "MutatingWebhook": {
        "": "A server that changes objects, and the writes that it sees.",
        **_WEBHOOK,
        "reinvocationPolicy": "IfNeeded calls it again after later changes by others. The default is Never.",
    },
    "ValidatingWebhook": {
        "": "A server that checks writes, and the writes that it sees.",
        **_WEBHOOK,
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
    "RuleWithOperations": {
        "": "Matches some operations on some resources.",
        **_RULE,
    },
    "MatchCondition": {
        "": "A condition that a write has to meet.",
        "expression": "The condition, in CEL.",
        "name": "A name for messages.",
    },
    "ValidatingAdmissionPolicy": {
        "": "Rules in CEL that writes have to meet. A binding puts them into force.",
    },
    "ValidatingAdmissionPolicySpec": {
        "": "The rules of a policy, and the writes that they are for.",
        "auditAnnotations": "What is added to a write's entry in the audit log; at most 20.",
        "failurePolicy": "What happens to a write if a rule cannot be evaluated: Fail (the default) or "
        "Ignore.",
        "matchConditions": "Only writes for which all of these hold; at most 64.",
        "matchConstraints": "The writes that the policy can check.",
        "paramKind": "The kind of the objects that hold the policy's parameters.",
        "validations": "The rules.",
        "variables": "Named expressions that later ones can use.",
    },
    "ParamKind": {
        "": "The kind of a policy's parameters.",
        "apiVersion": "The API group and version.",
        "kind": "The kind's name.",
    },
    "MatchResources": {
        "": "Selects writes.",
        "excludeResourceRules": "The writes that do not match, whatever the other rules say.",
        "matchPolicy": "Equivalent (the default) also matches other versions of a resource; Exact does not.",
        "namespaceSelector": "Only writes in namespaces with these labels.",
        "objectSelector": "Only writes of objects with these labels.",
        "resourceRules": "The writes that match.",
    },
    "NamedRuleWithOperations": {
        "": "Matches some operations on some objects.",
        "resourceNames": "The objects' names. None means all.",
        **_RULE,
    },
    "Validation": {
        "": "One rule of a policy.",
        "expression": "What has to hold, in CEL.",
        "message": "What the writer is told if it does not.",
        "messageExpression": "Makes the message, in CEL.",
        "reason": "The reason of the refusal: Invalid (the default), Forbidden or RequestEntityTooLarge.",
    },
    "AuditAnnotation": {
        "": "A value for the audit log.",
        "key": "Its name, which follows the policy's name and a slash.",
        "valueExpression": "Makes the value, in CEL.",
    },
    "Variable": {
        "": "A named expression.",
        "expression": "The value, in CEL.",
        "name": "The name under `variables`.",
    },
    "ValidatingAdmissionPolicyStatus": {
        "": "What was found out about a policy.",
        "observedGeneration": "The generation that this status describes.",
        "typeChecking": "The result of checking the rules against the types of the resources.",
    },
    "TypeChecking": {
        "": "The result of checking a policy's types.",
        "expressionWarnings": "The expressions that do not fit.",
    },
    "ExpressionWarning": {
        "": "An expression that does not fit the type of a resource.",
        "fieldRef": "The expression's path in the policy.",
        "warning": "What is wrong with it.",
    },
    "ValidatingAdmissionPolicyBinding": {
        "": "Puts a ValidatingAdmissionPolicy into force, with parameters, for some writes.",
    },
    "ValidatingAdmissionPolicyBindingSpec": {
        "": "Which policy holds where.",
        "matchResources": "Narrows the writes that the policy checks.",
        "paramRef": "The objects with its parameters.",
        "policyName": "The policy.",
        "validationActions": "What a broken rule leads to: Deny or Warn, and Audit.",
    },
    "ParamRef": {
        "": "Finds the parameters of a policy, by name or by labels.",
        "name": "The name of one object.",
        "namespace": "Its namespace. Empty for that of the write.",
        "parameterNotFoundAction": "What happens to a write if there is none: Allow or Deny.",
        "selector": "The labels of any number of objects.",
    },
}
