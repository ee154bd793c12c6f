"""The modules behind the benchmark scripts: processes, peers, measurements, profiles and tables."""
