# The files that `cmake --install` installs, and the Debian package (scripts/package makes it and the tarball).
include(GNUInstallDirs)

install(TARGETS outrider RUNTIME DESTINATION ${CMAKE_INSTALL_BINDIR})
install(FILES LICENSE ${CMAKE_BINARY_DIR}/NOTICES README.md DESTINATION ${CMAKE_INSTALL_DOCDIR})
install(DIRECTORY docs examples DESTINATION ${CMAKE_INSTALL_DOCDIR})
install(FILES deploy/outrider.bash DESTINATION share/bash-completion/completions RENAME outrider)
install(FILES deploy/outrider.1 DESTINATION ${CMAKE_INSTALL_MANDIR}/man1)
install(FILES examples/smallest.toml DESTINATION /etc/outrider RENAME sidecar.toml)
foreach(unit outrider outrider-control)
  file(READ deploy/${unit}.service text)
  string(REPLACE /usr/local/bin /usr/bin text "${text}")
  file(WRITE ${CMAKE_BINARY_DIR}/units/${unit}.service "${text}")
  install(FILES ${CMAKE_BINARY_DIR}/units/${unit}.service DESTINATION lib/systemd/system)
endforeach()
install(FILES deploy/outrider.socket DESTINATION lib/systemd/system)

# The licences of the linked libraries, as Debian's packages state them.
string(REGEX MATCH "^[0-9]+" compiler "${CMAKE_CXX_COMPILER_VERSION}")
set(notices "outrider contains the following libraries.\n")
foreach(package libuv1-dev libllhttp-dev libnghttp2-dev libc-ares-dev libhiredis-dev libprotobuf-dev zlib1g-dev libxxhash-dev libssl-dev
                libsimdjson-dev libspdlog-dev libfmt-dev libtomlplusplus-dev libcli11-dev nlohmann-json3-dev libyaml-dev
                libstdc++-${compiler}-dev libc6-dev)
  if(EXISTS /usr/share/doc/${package}/copyright)
    file(READ /usr/share/doc/${package}/copyright text)
    string(APPEND notices "\n==== ${package} ====\n\n${text}")
  endif()
endforeach()
file(WRITE ${CMAKE_BINARY_DIR}/NOTICES "${notices}")

set(CPACK_GENERATOR DEB)
set(CPACK_SET_DESTDIR ON)
set(CPACK_INSTALL_PREFIX /usr)
set(CPACK_STRIP_FILES ON)
set(CPACK_PACKAGE_CONTACT "The outrider authors")
set(CPACK_PACKAGE_DESCRIPTION_SUMMARY "Sidecar proxy: safe retries, and restarts that no client notices")
set(CPACK_DEBIAN_FILE_NAME DEB-DEFAULT)
set(CPACK_DEBIAN_PACKAGE_SECTION net)
set(CPACK_DEBIAN_PACKAGE_SHLIBDEPS ON)  # needs dpkg-dev and file
set(CPACK_DEBIAN_PACKAGE_CONTROL_EXTRA ${CMAKE_BINARY_DIR}/conffiles)
file(WRITE ${CMAKE_BINARY_DIR}/conffiles "/etc/outrider/sidecar.toml\n")
include(CPack)
