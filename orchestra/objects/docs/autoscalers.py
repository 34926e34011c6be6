"""What `explain` says of autoscalers, in both versions."""

AUTOSCALER_DOCS = {
    "HorizontalPodAutoscaler": {
        "": "Keeps the replicas of a workload at the number that its metrics call for.",
    },
    "HorizontalPodAutoscalerSpec": {
        "": "What to scale, within which bounds, and by which metrics.",
        "behavior": "How quickly the number may rise and fall.",
        "maxReplicas": "The most replicas.",
        "metrics": "The targets. The one that needs the most replicas decides. The default is 80% of the "
        "requested cpu.",
        "minReplicas": "The fewest replicas. The default is 1.",
        "scaleTargetRef": "The workload. It needs the subresource scale.",
    },
    "CrossVersionObjectReference": {
        "": "Names an object in the autoscaler's namespace.",
        "apiVersion": "The object's API group and version.",
        "kind": "The object's kind.",
        "name": "The object's name.",
    },
    "MetricSpec": {
        "": "One metric and its target. Only the source that `type` names is set.",
        "containerResource": "The cpu or memory that one container of each pod uses.",
        "external": "A metric from outside the cluster, such as the length of a queue.",
        "object": "A metric of one object, such as an Ingress.",
        "pods": "A metric of each pod, averaged.",
        "resource": "The cpu or memory that the pods use.",
        "type": "ContainerResource, External, Object, Pods or Resource.",
    },
    "ObjectMetricSource": {
        "": "A target for a metric of one object.",
        "describedObject": "The object that is measured.",
        "metric": "Which metric.",
        "target": "The value to aim at.",
    },
    "PodsMetricSource": {
        "": "A target for the average of a metric over the pods.",
        "metric": "Which metric.",
        "target": "The value to aim at.",
    },
    "ResourceMetricSource": {
        "": "A target for what the pods use of a resource.",
        "name": "The resource, such as cpu.",
        "target": "The value to aim at.",
    },
    "ContainerResourceMetricSource": {
        "": "A target for what one container of each pod uses of a resource.",
        "container": "The container's name.",
        "name": "The resource, such as cpu.",
        "target": "The value to aim at.",
    },
    "ExternalMetricSource": {
        "": "A target for a metric that belongs to no object.",
        "metric": "Which metric.",
        "target": "The value to aim at.",
    },
    "MetricIdentifier": {
        "": "Names a metric.",
        "name": "The metric's name.",
        "selector": "Selects among the series of that name by their labels.",
    },
    "MetricTarget": {
        "": "The value of a metric to aim at.",
        "averageUtilization": "The use for each pod, in percent of what it requests.",
        "averageValue": "The value for each pod.",
        "type": "Utilization, Value or AverageValue.",
        "value": "The total.",
    },
    "HorizontalPodAutoscalerBehavior": {
        "": "Limits how quickly the number of replicas changes.",
        "scaleDown": "For fewer replicas. By default they follow the highest need of the last 5 minutes.",
        "scaleUp": "For more replicas. By default they double, or grow by 4, in 15 seconds.",
    },
    "HPAScalingRules": {
        "": "The limits in one direction.",
        "policies": "The changes that are allowed.",
        "selectPolicy": "Max (the default) takes the policy that allows the most, Min the least; Disabled "
        "allows nothing.",
        "stabilizationWindowSeconds": "How far back earlier needs count, up to 3600.",
        "tolerance": "How far a metric may be from its target before anything changes, such as 0.05.",
    },
    "HPAScalingPolicy": {
        "": "The largest change within a period.",
        "periodSeconds": "The period, up to 1800.",
        "type": "The unit of the value: Pods or Percent.",
        "value": "The size of the change.",
    },
    "HorizontalPodAutoscalerStatus": {
        "": "What the autoscaler last saw and decided.",
        "currentMetrics": "The last value of each metric.",
        "currentReplicas": "The replicas that it saw.",
        "desiredReplicas": "The replicas that it wants.",
        "lastScaleTime": "When it last changed the number of replicas.",
        "observedGeneration": "The generation that this status describes.",
    },
    "HorizontalPodAutoscalerCondition": {
        "": "One aspect of an autoscaler's state.",
        "type": "AbleToScale, ScalingActive or ScalingLimited.",
    },
    "MetricStatus": {
        "": "The last value of one metric.",
        "containerResource": "For a resource of one container.",
        "external": "For a metric from outside the cluster.",
        "object": "For a metric of one object.",
        "pods": "For a metric of each pod.",
        "resource": "For a resource of the pods.",
        "type": "ContainerResource, External, Object, Pods or Resource.",
    },
    "ObjectMetricStatus": {
        "": "The last value of a metric of one object.",
        "current": "The value.",
        "describedObject": "The object that is measured.",
        "metric": "Which metric.",
    },
    "PodsMetricStatus": {
        "": "The last average of a metric over the pods.",
        "current": "The value.",
        "metric": "Which metric.",
    },
    "ResourceMetricStatus": {
        "": "What the pods last used of a resource.",
        "current": "The value.",
        "name": "The resource, such as cpu.",
    },
    "ContainerResourceMetricStatus": {
        "": "What one container of each pod last used of a resource.",
        "container": "The container's name.",
        "current": "The value.",
        "name": "The resource, such as cpu.",
    },
    "ExternalMetricStatus": {
        "": "The last value of a metric from outside the cluster.",
        "current": "The value.",
        "metric": "Which metric.",
    },
    "MetricValueStatus": {
        "": "A measured value.",
        "averageUtilization": "The use for each pod, in percent of what it requests.",
        "averageValue": "The value for each pod.",
        "value": "The total.",
    },
}

AUTOSCALER_V1_DOCS = {
    "HorizontalPodAutoscaler": {
        "": "Keeps the replicas of a workload at the number that its cpu calls for. Other metrics are in "
        "annotations.",
    },
    "HorizontalPodAutoscalerSpec": {
        "": "What to scale, and within which bounds.",
        "maxReplicas": "The most replicas.",
        "minReplicas": "The fewest replicas. The default is 1.",
        "scaleTargetRef": "The workload. It needs the subresource scale.",
        "targetCPUUtilizationPercentage": "The cpu for each pod to aim at, in percent of what it requests. "
        "The default is 80.",
    },
    "CrossVersionObjectReference": {
        "": "Names an object in the autoscaler's namespace.",
        "apiVersion": "The object's API group and version.",
        "kind": "The object's kind.",
        "name": "The object's name.",
    },
    "HorizontalPodAutoscalerStatus": {
        "": "What the autoscaler last saw and decided.",
        "currentCPUUtilizationPercentage": "The cpu that each pod uses, in percent of what it requests.",
        "currentReplicas": "The replicas that it saw.",
        "desiredReplicas": "The replicas that it wants.",
        "lastScaleTime": "When it last changed the number of replicas.",
        "observedGeneration": "The generation that this status describes.",
    },
}
