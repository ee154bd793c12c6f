if(CMAKE_CROSSCOMPILING)
  # This test executes its own program again, which qemu-user cannot do without a change to the machine (binfmt_misc).
  set(needs_native_execution SECOND ExpectDeathTest.*)
endif()
outrider_test(base_test THREADS outrider_base outrider_json outrider_tls ${needs_native_execution})
outrider_subfolders()
