"""What `explain` says of FlowSchemas and priority levels."""

FLOW_CONTROL_DOCS = {
    "FlowSchema": {
        "": "Assigns the requests that match it to a priority level.",
    },
    "FlowSchemaSpec": {
        "": "Which requests go to which level.",
        "distinguisherMethod": "Splits the requests into flows that are served fairly. Absent for one flow.",
        "matchingPrecedence": "Of the schemas that match, the lowest number wins. From 1 to 10000; the "
        "default is 1000.",
        "priorityLevelConfiguration": "The level.",
        "rules": "A request matches if it matches one of them.",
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
        "": "Matches the requests of some callers that match one of the rules.",
        "nonResourceRules": "Requests for other paths.",
        "resourceRules": "Requests for objects.",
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
        "name": "Its name, or `*`.",
        "namespace": "Its namespace.",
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
        "": "Matches requests for paths that are no objects. In each list, `*` alone means all.",
        "nonResourceURLs": "The paths, which may end in a slash and `*`.",
        "verbs": "The verbs, such as get.",
    },
    "FlowSchemaStatus": {
        "": "The state of a FlowSchema.",
    },
    "FlowSchemaCondition": {
        "": "One aspect of a FlowSchema's state.",
        "type": "The aspect, such as Dangling: its level does not exist.",
    },
    "PriorityLevelConfiguration": {
        "": "A share of the requests that an API server works on at once.",
    },
    "PriorityLevelConfigurationSpec": {
        "": "Whether and how the requests of a level are limited.",
        "exempt": "For the type Exempt.",
        "limited": "For the type Limited.",
        "type": "Limited or Exempt.",
    },
    "LimitedPriorityLevelConfiguration": {
        "": "The share of a level, and what happens beyond it.",
        "borrowingLimitPercent": "How much the level may borrow, in percent of its share. Absent for no "
        "limit.",
        "lendablePercent": "How much of the share other levels may borrow.",
        "limitResponse": "What happens to requests beyond the share.",
        "nominalConcurrencyShares": "The level's weight among all levels. The default is 30.",
    },
    "ExemptPriorityLevelConfiguration": {
        "": "What is set aside for a level that has no limit.",
        "lendablePercent": "How much of the share other levels may borrow.",
        "nominalConcurrencyShares": "The level's weight among all levels.",
    },
    "LimitResponse": {
        "": "What happens to requests beyond a level's share.",
        "queuing": "For the type Queue.",
        "type": "Queue or Reject.",
    },
    "QueuingConfiguration": {
        "": "The queues of a level.",
        "handSize": "How many of them one flow may use. The default is 8.",
        "queueLengthLimit": "The most requests in each. The default is 50.",
        "queues": "Their number. The default is 64.",
    },
    "PriorityLevelConfigurationStatus": {
        "": "The state of a priority level.",
    },
    "PriorityLevelConfigurationCondition": {
        "": "One aspect of a priority level's state.",
        "type": "The aspect.",
    },
}
