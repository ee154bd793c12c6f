# The programs that the benchmarks run. They do not link any of the code that is being measured.
add_library(bench_common STATIC programs/framing.cc programs/net.cc)

add_executable(bench_backend programs/backend.cc)
set_target_properties(bench_backend PROPERTIES OUTPUT_NAME outrider-bench-backend)
target_link_libraries(bench_backend PRIVATE bench_common)

add_executable(bench_loadgen programs/loadgen.cc programs/load_options.cc programs/load_connection.cc programs/load_run.cc programs/load_hold.cc
                             programs/cpu_use.cc)
set_target_properties(bench_loadgen PROPERTIES OUTPUT_NAME outrider-bench-load)
target_link_libraries(bench_loadgen PRIVATE bench_common)

add_executable(bench_etcd programs/etcd_load.cc programs/grpc_connection.cc programs/cpu_use.cc)
set_target_properties(bench_etcd PROPERTIES OUTPUT_NAME outrider-bench-etcd)
target_link_libraries(bench_etcd PRIVATE bench_common)

add_executable(bench_copier programs/copier.cc)
set_target_properties(bench_copier PROPERTIES OUTPUT_NAME outrider-bench-copier)
target_link_libraries(bench_copier PRIVATE bench_common)

add_custom_target(bench)
add_dependencies(bench outrider bench_backend bench_copier bench_etcd bench_loadgen)
