"""The DNS providers and zones through which certificates are obtained with the ACME challenge DNS-01."""
