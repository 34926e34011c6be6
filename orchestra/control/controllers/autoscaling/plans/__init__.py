"""The decisions of a HorizontalPodAutoscaler, as pure functions that follow Kubernetes' podautoscaler.

`replica_calculator` turns each metric into a number of replicas, and `behavior` applies `spec.behavior` to
the largest of those numbers. `decision` combines both and fills the `status`. `history` is the state that is
kept between decisions.
"""
