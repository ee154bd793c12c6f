outrider_test(control_store_test outrider_store LONG *AtScale.*)
if(CMAKE_CXX_COMPILER_ID STREQUAL "GNU" AND CMAKE_CXX_COMPILER_VERSION VERSION_GREATER_EQUAL 13)
  # A false alarm of g++ 14 where a temporary Op moves into a vector: it looks into an alternative of the variant that is not there.
  target_compile_options(control_store_test PRIVATE -Wno-maybe-uninitialized)
endif()
