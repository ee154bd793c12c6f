# outrider ledger: the application of the demonstration and of the integration tests. Its core logic uses no sockets.
find_package(nlohmann_json 3.9 REQUIRED)
find_package(CLI11 REQUIRED)
outrider_layer(outrider_ledger outrider_http2 nlohmann_json::nlohmann_json CLI11::CLI11)
target_compile_options(outrider_ledger PRIVATE $<$<CONFIG:RelWithDebInfo>:-O1>)
