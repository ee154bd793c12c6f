"""Fault injection for clocks, disks and networks."""
