"""Clocks, disks and networks that fail when a test says so."""
