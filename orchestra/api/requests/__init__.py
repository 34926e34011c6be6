"""What a request about objects means, whether it comes over gRPC or REST: its rights, limits and answers."""
