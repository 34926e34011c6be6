"""The controllers of identities and permissions: certificates, ServiceAccounts and RBAC roles."""
