"""Shows what backups cover, and stores the owner's choices. `objects/volumes/inventory.py` applies them."""
