module orchestra/kube_nodes

go 1.26
