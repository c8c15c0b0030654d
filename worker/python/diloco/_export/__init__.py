"""Writes a run's initial file with all that an export needs, and loads an export."""
