"""Saves a worker's own state beside the global model, and restores it after a restart."""
