outrider_test(control_store_test outrider_store SECOND *AtScale.ScansOfDeletedKeys* LONG *AtScale.*)
if(CMAKE_CXX_COMPILER_ID STREQUAL "GNU" AND CMAKE_CXX_COMPILER_VERSION VERSION_GREATER_EQUAL 13)
  # g++ 14 reports a false positive when a temporary Op is moved into a vector: it inspects an inactive
  # alternative of the variant.
  target_compile_options(control_store_test PRIVATE -Wno-maybe-uninitialized)
endif()
