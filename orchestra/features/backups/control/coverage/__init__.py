"""Shows what backups cover, and stores the owner's choices. `model/inventory.py` applies them."""
