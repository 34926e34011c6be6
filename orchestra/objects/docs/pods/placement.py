"""Documents the rules by which a pod chooses its node."""

from collections.abc import Mapping

PLACEMENT_DOCS: Mapping[str, Mapping[str, str]] = {
    "Affinity": {
        "": "Rules that draw a pod to some nodes, or keep it from them.",
        "nodeAffinity": "Rules by the labels of nodes.",
        "podAffinity": "Rules that place the pod near other pods.",
        "podAntiAffinity": "Rules that keep the pod away from other pods.",
    },
    "NodeAffinity": {
        "": "Chooses nodes by their labels. A pod that runs stays where it is.",
        "preferredDuringSchedulingIgnoredDuringExecution": "Wishes. Nodes are ranked by the weights of "
        "those that they meet.",
        "requiredDuringSchedulingIgnoredDuringExecution": "The nodes that the pod may be placed on.",
    },
    "PodAffinity": {
        "": "Places a pod near other pods. The scheduler does not follow these rules.",
        "preferredDuringSchedulingIgnoredDuringExecution": "Pods that this one would rather be near, with "
        "weights.",
        "requiredDuringSchedulingIgnoredDuringExecution": "Pods that this one must be near. Every term must "
        "hold.",
    },
    "PodAntiAffinity": {
        "": "Keeps a pod away from other pods. The scheduler does not follow these rules.",
        "preferredDuringSchedulingIgnoredDuringExecution": "Pods that this one would rather not be near, "
        "with weights.",
        "requiredDuringSchedulingIgnoredDuringExecution": "Pods that this one must not be near. Every term "
        "must hold.",
    },
    "NodeSelector": {
        "": "Selects the nodes that match any of its terms.",
        "nodeSelectorTerms": "The alternatives.",
    },
    "NodeSelectorTerm": {
        "": "Matches the nodes that meet all of its requirements. An empty term matches none.",
        "matchExpressions": "Requirements on the node's labels.",
        "matchFields": "Requirements on the node's metadata.name.",
    },
    "NodeSelectorRequirement": {
        "": "A condition on a label or a field of a node.",
        "key": "The label or the field.",
        "operator": "In, NotIn, Exists, DoesNotExist, Gt or Lt.",
        "values": "The values for In and NotIn, or one whole number for Gt and Lt.",
    },
    "PreferredSchedulingTerm": {
        "": "A wish for some nodes.",
        "preference": "The nodes that are wished for.",
        "weight": "How much the wish counts, from 1 to 100.",
    },
    "PodAffinityTerm": {
        "": "Some pods, and what it means to be near them.",
        "labelSelector": "Selects the pods. Unset, it selects none.",
        "matchLabelKeys": "Labels whose values the pods must share with this one.",
        "mismatchLabelKeys": "Labels in whose values the pods must differ from this one.",
        "namespaceSelector": "Selects further namespaces to look in. Empty, it selects all.",
        "namespaces": "The namespaces to look in. Default: the pod's own, unless namespaceSelector is set.",
        "topologyKey": "A label of nodes. Nodes with the same value are near each other.",
    },
    "WeightedPodAffinityTerm": {
        "": "A wish about other pods.",
        "podAffinityTerm": "The pods.",
        "weight": "How much the wish counts, from 1 to 100.",
    },
    "TopologySpreadConstraint": {
        "": "Spreads pods evenly over domains, such as zones. The scheduler does not follow this rule.",
        "labelSelector": "Selects the pods that are counted.",
        "matchLabelKeys": "Labels whose values the counted pods must share with this one.",
        "maxSkew": "How many more pods a domain may have than the emptiest one.",
        "minDomains": "With fewer domains than this, the emptiest one counts as having no pod.",
        "nodeAffinityPolicy": "Honor (the default) counts only nodes that the pod selects. Ignore counts "
        "all.",
        "nodeTaintsPolicy": "Honor counts only nodes whose taints the pod tolerates. Ignore (the default) "
        "counts all.",
        "topologyKey": "A label of nodes. Each of its values is a domain.",
        "whenUnsatisfiable": "DoNotSchedule lets the pod wait. ScheduleAnyway makes the rule a wish.",
    },
    "PodSchedulingGate": {
        "": "Keeps a pod from being placed until it is removed.",
        "name": "The gate's name.",
    },
    "PodSchedulingGroup": {
        "": "The group that a pod is placed with.",
        "podGroupName": "The group's name.",
    },
    "TopologySelectorTerm": {
        "": "Matches the nodes that meet all of its requirements.",
        "matchLabelExpressions": "Requirements on the node's labels.",
    },
    "TopologySelectorLabelRequirement": {
        "": "A label that a node must have, with one of some values.",
        "key": "The label.",
        "values": "The values that match.",
    },
}
