"""What monitoring reads: the API metrics.k8s.io, and the pages of a kubelet below nodes/NAME/proxy."""
