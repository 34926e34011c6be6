"""This node's part of Services, as kube-proxy has it: node ports and their endpoints. Also hostPorts."""
