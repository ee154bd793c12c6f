outrider_test(control_api_test outrider_api nlohmann_json::nlohmann_json)
target_compile_definitions(control_api_test PRIVATE GOLDEN_FILE="tests/control/api/golden.json")
