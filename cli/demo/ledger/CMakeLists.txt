# outrider ledger: the application of the demonstration and of the integration tests. Its core logic uses no sockets.
outrider_layer(outrider_ledger outrider_http2 nlohmann_json::nlohmann_json CLI11::CLI11 COLD)
