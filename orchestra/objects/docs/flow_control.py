"""Field documentation for FlowSchemas and PriorityLevelConfigurations (API Priority and Fairness)."""

FLOW_CONTROL_DOCS = {
    "FlowSchema": {
        "": "Assigns the requests that match it to a priority level.",
    },
    "FlowSchemaSpec": {
        "": "The matching requests, and their priority level.",
        "distinguisherMethod": "Splits the requests into flows that are served fairly. If unset, all "
        "requests form one flow.",
        "matchingPrecedence": "Of the schemas that match, the lowest number wins. From 1 to 10000; the "
        "default is 1000.",
        "priorityLevelConfiguration": "The priority level of the matching requests.",
        "rules": "A request matches the schema if it matches at least one of these rules.",
    },
    "PriorityLevelConfigurationReference": {
        "": "Names a priority level.",
        "name": "The level's name.",
    },
    "FlowDistinguisherMethod": {
        "": "How requests are split into flows.",
        "type": "ByUser or ByNamespace.",
    },
    "PolicyRulesWithSubjects": {
        "": "Matches a request if its caller is one of the subjects, and it matches one of the rules.",
        "nonResourceRules": "Rules for requests to non-resource URLs.",
        "resourceRules": "Rules for requests to API resources.",
        "subjects": "The callers.",
    },
    "Subject": {
        "": "A caller. Only the field that `kind` names is set.",
        "group": "The members of a group.",
        "kind": "User, Group or ServiceAccount.",
        "serviceAccount": "A service account.",
        "user": "A user.",
    },
    "UserSubject": {
        "": "A user.",
        "name": "The user's name, or `*`.",
    },
    "GroupSubject": {
        "": "A group of users.",
        "name": "The group's name, or `*`.",
    },
    "ServiceAccountSubject": {
        "": "A service account.",
        "name": "The service account's name, or `*`.",
        "namespace": "The service account's namespace.",
    },
    "ResourcePolicyRule": {
        "": "Matches requests for objects. In each list, `*` alone means all.",
        "apiGroups": "The API groups.",
        "clusterScope": "Whether requests without a namespace match.",
        "namespaces": "The namespaces.",
        "resources": "The resources, such as pods or pods/log.",
        "verbs": "The verbs, such as get.",
    },
    "NonResourcePolicyRule": {
        "": "Matches requests to non-resource URLs. In each list, `*` alone means all.",
        "nonResourceURLs": "The paths, which may end in a slash and `*`.",
        "verbs": "The verbs, such as get.",
    },
    "FlowSchemaStatus": {
        "": "The state of a FlowSchema.",
    },
    "FlowSchemaCondition": {
        "": "A condition that describes a FlowSchema's state.",
        "type": "The condition's type. Dangling means that the priority level does not exist.",
    },
    "PriorityLevelConfiguration": {
        "": "A priority level: a share of the requests that an API server handles concurrently.",
    },
    "PriorityLevelConfigurationSpec": {
        "": "Whether and how the requests of a level are limited.",
        "exempt": "The settings if the type is Exempt.",
        "limited": "The settings if the type is Limited.",
        "type": "Limited or Exempt.",
    },
    "LimitedPriorityLevelConfiguration": {
        "": "A level's share of the concurrency, and what happens to requests that exceed it.",
        "borrowingLimitPercent": "How much the level may borrow, in percent of its share. Unset means no "
        "limit.",
        "lendablePercent": "How much of the share other levels may borrow.",
        "limitResponse": "What happens to requests that exceed the share.",
        "nominalConcurrencyShares": "The level's weight among all levels. The default is 30.",
    },
    "ExemptPriorityLevelConfiguration": {
        "": "The share of the concurrency that is reserved for a level without a limit.",
        "lendablePercent": "How much of the share other levels may borrow.",
        "nominalConcurrencyShares": "The level's weight among all levels.",
    },
    "LimitResponse": {
        "": "What happens to requests that exceed a level's share.",
        "queuing": "The settings if the type is Queue.",
        "type": "Queue or Reject.",
    },
    "QueuingConfiguration": {
        "": "The queues of a level.",
        "handSize": "How many of the queues one flow may use. The default is 8.",
        "queueLengthLimit": "The maximum number of requests in each queue. The default is 50.",
        "queues": "The number of queues. The default is 64.",
    },
    "PriorityLevelConfigurationStatus": {
        "": "The state of a priority level.",
    },
    "PriorityLevelConfigurationCondition": {
        "": "A condition that describes a priority level's state.",
        "type": "The condition's type.",
    },
}
