"""Definitions for two uses of WireGuard: invitations to the mesh, and the VPN for laptops and phones."""
