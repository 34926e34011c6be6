"""Node plugins: programs that extend the kubelet over gRPC, such as CSI drivers and device plugins."""
