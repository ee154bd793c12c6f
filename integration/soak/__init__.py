"""Long runs of faults and load.

Run one from integration/, for example: python3 -m soak.control_view --help
"""
