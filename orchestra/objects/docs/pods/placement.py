"""Field documentation for the rules that control which node a pod is scheduled to."""

from collections.abc import Mapping

PLACEMENT_DOCS: Mapping[str, Mapping[str, str]] = {
    "Affinity": {
        "": "Rules that attract a pod to certain nodes, or keep it away from them.",
        "nodeAffinity": "Rules that are based on the labels of nodes.",
        "podAffinity": "Rules that place the pod near other pods.",
        "podAntiAffinity": "Rules that keep the pod away from other pods.",
    },
    "NodeAffinity": {
        "": "Selects nodes by their labels. It does not affect a pod that is already running.",
        "preferredDuringSchedulingIgnoredDuringExecution": "Preferences. Nodes are ranked by the total "
        "weight of the preferences that they match.",
        "requiredDuringSchedulingIgnoredDuringExecution": "The nodes that the pod may be placed on.",
    },
    "PodAffinity": {
        "": "Places a pod near other pods.",
        "preferredDuringSchedulingIgnoredDuringExecution": "Weighted preferences for pods that this pod "
        "should be near.",
        "requiredDuringSchedulingIgnoredDuringExecution": "Pods that this pod must be near. Every term must "
        "be satisfied.",
    },
    "PodAntiAffinity": {
        "": "Keeps a pod away from other pods.",
        "preferredDuringSchedulingIgnoredDuringExecution": "Weighted preferences for pods that this pod "
        "should not be near.",
        "requiredDuringSchedulingIgnoredDuringExecution": "Pods that this pod must not be near. Every term "
        "must be satisfied.",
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
        "values": "The values for In and NotIn, or one integer for Gt and Lt.",
    },
    "PreferredSchedulingTerm": {
        "": "A weighted preference for a set of nodes.",
        "preference": "The preferred nodes.",
        "weight": "The weight of the preference, from 1 to 100.",
    },
    "PodAffinityTerm": {
        "": "A set of pods, and the topology domain within which a node counts as near them.",
        "labelSelector": "Selects the pods. An unset selector selects no pods.",
        "matchLabelKeys": "Label keys for which the selected pods must have the same value as this pod.",
        "mismatchLabelKeys": "Label keys for which the selected pods must have a different value than this "
        "pod.",
        "namespaceSelector": "Selects additional namespaces to search. An empty selector selects all "
        "namespaces.",
        "namespaces": "The namespaces to look in. Default: the pod's own, unless namespaceSelector is set.",
        "topologyKey": "The key of a node label. Nodes with the same value count as near each other.",
    },
    "WeightedPodAffinityTerm": {
        "": "A weighted preference about other pods.",
        "podAffinityTerm": "The pods.",
        "weight": "The weight of the preference, from 1 to 100.",
    },
    "TopologySpreadConstraint": {
        "": "Spreads pods evenly over domains, such as zones.",
        "labelSelector": "Selects the pods that are counted.",
        "matchLabelKeys": "Label keys for which the counted pods must have the same value as this pod.",
        "maxSkew": "How many more pods a domain may have than the domain with the fewest pods.",
        "minDomains": "If there are fewer domains than this, the skew is computed as if one domain had no "
        "pods.",
        "nodeAffinityPolicy": "Honor (the default) counts only nodes that the pod selects. Ignore counts "
        "all.",
        "nodeTaintsPolicy": "Honor counts only nodes whose taints the pod tolerates. Ignore (the default) "
        "counts all.",
        "topologyKey": "The key of a node label. Each of its values is a domain.",
        "whenUnsatisfiable": "DoNotSchedule keeps the pod pending. ScheduleAnyway treats the constraint as a "
        "preference.",
    },
    "PodSchedulingGate": {
        "": "A gate. The pod is not scheduled until the gate is removed.",
        "name": "The gate's name.",
    },
    "PodSchedulingGroup": {
        "": "The group of pods with which this pod is scheduled.",
        "podGroupName": "The group's name.",
    },
    "TopologySelectorTerm": {
        "": "Matches the nodes that meet all of its requirements.",
        "matchLabelExpressions": "Requirements on the node's labels.",
    },
    "TopologySelectorLabelRequirement": {
        "": "A label that a node must have, with one of the listed values.",
        "key": "The label.",
        "values": "The values that match.",
    },
}
