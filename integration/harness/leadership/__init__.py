"""Groups of sidecars that elect a leader, and their applications."""
