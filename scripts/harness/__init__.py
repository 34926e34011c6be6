"""What tests, benchmarks and chaos scenarios share to drive a real cluster."""
