"""Reads the user's data loader, and returns to the same place in it after a restart."""
