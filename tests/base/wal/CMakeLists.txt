outrider_test(wal_test THREADS outrider_wal)
target_sources(wal_test PRIVATE virtual_disk.cc)
# Simulations and model tests do their own work.
outrider_optimised(wal_test)
