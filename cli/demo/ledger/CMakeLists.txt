# outrider ledger: the sample service for the demo and the integration tests. Its core logic does not use
# sockets.
outrider_layer(outrider_ledger outrider_http2 nlohmann_json::nlohmann_json CLI11::CLI11 COLD)
