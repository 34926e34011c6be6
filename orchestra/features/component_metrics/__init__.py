"""Serves the metrics of kube-scheduler, kube-controller-manager and etcd at their usual ports."""
