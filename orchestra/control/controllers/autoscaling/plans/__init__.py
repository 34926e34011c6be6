"""The decisions of a HorizontalPodAutoscaler, by the algorithm of Kubernetes' podautoscaler. Pure.

`replica_calculator` turns each metric into a number of replicas, and `behavior` applies `spec.behavior` to
the highest one. `decision` combines both and fills the `status`. `history` is the state that is kept between
decisions.
"""
