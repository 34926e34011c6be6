"""What a HorizontalPodAutoscaler decides, by the algorithm of Kubernetes' pkg/controller/podautoscaler.

`proposals` turns each metric into a number of replicas, `pacing` applies the behavior to the highest one,
and `decision` joins both and fills the `report`. `history` is what one decision leaves for the next.
"""
