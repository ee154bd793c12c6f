# The programs that bench/compare, bench/resilience, bench/idempotency and bench/quorum drive.
# They link none of the code that the bench measures.
add_library(bench_common STATIC framing.cc net.cc)

add_executable(bench_backend backend.cc)
set_target_properties(bench_backend PROPERTIES OUTPUT_NAME outrider-bench-backend)
target_link_libraries(bench_backend PRIVATE bench_common)

add_executable(bench_service service.cc)
set_target_properties(bench_service PROPERTIES OUTPUT_NAME outrider-bench-service)
target_link_libraries(bench_service PRIVATE bench_common)

add_executable(bench_loadgen loadgen.cc load_options.cc load_connection.cc load_run.cc load_hold.cc
                             load_record.cc cpu_use.cc)
set_target_properties(bench_loadgen PROPERTIES OUTPUT_NAME outrider-bench-load)
target_link_libraries(bench_loadgen PRIVATE bench_common)

add_executable(bench_etcd etcd_load.cc grpc_connection.cc cpu_use.cc)
set_target_properties(bench_etcd PROPERTIES OUTPUT_NAME outrider-bench-etcd)
target_link_libraries(bench_etcd PRIVATE bench_common)

add_executable(bench_copier copier.cc)
set_target_properties(bench_copier PROPERTIES OUTPUT_NAME outrider-bench-copier)
target_link_libraries(bench_copier PRIVATE bench_common)
