"""Long runs of faults and load. Run one from integration/, for example: python3 -m soak.quorum_view --help"""
