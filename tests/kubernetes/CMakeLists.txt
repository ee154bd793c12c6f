# Checks deploy/kubernetes against the binary, against itself, and against the API's types.
if(PYTHON3)
  foreach(check one_sidecar rendered types)
    add_test(NAME kubernetes_${check} WORKING_DIRECTORY ${CMAKE_SOURCE_DIR}
             COMMAND ${PYTHON3} -B ${CMAKE_CURRENT_SOURCE_DIR}/manifests.py ${check} $<TARGET_FILE:outrider>)
  endforeach()
  add_test(NAME kubernetes_pod COMMAND ${PYTHON3} -B ${CMAKE_CURRENT_SOURCE_DIR}/pod.py $<TARGET_FILE:outrider> WORKING_DIRECTORY ${CMAKE_SOURCE_DIR})

  # These need the tools of `scripts/setup nightly`.
  set(heavy kubernetes_rendered kubernetes_types kubernetes_pod)
  set_tests_properties(kubernetes_one_sidecar ${heavy} PROPERTIES TIMEOUT 180 LABELS release)
  set_property(TEST ${heavy} APPEND PROPERTY LABELS nightly)
  # A check that lacks its tool exits with 77. In CI that is a failure.
  if(NOT "$ENV{CI}")
    set_tests_properties(kubernetes_one_sidecar ${heavy} PROPERTIES SKIP_RETURN_CODE 77)
  endif()
endif()
