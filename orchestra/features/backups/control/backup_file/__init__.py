"""The file in which a backup of the store is kept: its contents and its encryption."""
