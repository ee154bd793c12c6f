# The files that `cmake --install` installs, and the Debian package (scripts/lib/make-packages makes it).
include(GNUInstallDirs)

# A package must have a contact email address, and the project does not have one.
set(CPACK_PACKAGE_CONTACT "The outrider authors <no-reply@outrider.invalid>")
# dpkg sorts 1.0.0~rc.3 before 1.0.0. It would take the suffix of 1.0.0-rc.3 for a later revision.
string(REPLACE "-" "~" CPACK_PACKAGE_VERSION ${OUTRIDER_VERSION})
string(TIMESTAMP now "%a, %d %b %Y %H:%M:%S +0000" UTC)
file(WRITE ${CMAKE_BINARY_DIR}/changelog "outrider (${CPACK_PACKAGE_VERSION}) unstable; urgency=medium

  * CHANGELOG.md lists the changes.

 -- ${CPACK_PACKAGE_CONTACT}  ${now}
")

install(TARGETS outrider RUNTIME DESTINATION ${CMAKE_INSTALL_BINDIR})
install(FILES ${CMAKE_BINARY_DIR}/copyright ${CMAKE_BINARY_DIR}/NOTICES README.md CHANGELOG.md SECURITY.md
        DESTINATION ${CMAKE_INSTALL_DOCDIR})
file(WRITE ${CMAKE_BINARY_DIR}/copyright "Copyright 2026 The outrider authors

Licensed under the Apache License, Version 2.0: see /usr/share/common-licenses/Apache-2.0.
The file NOTICES has the licences of the libraries.
")
install(DIRECTORY docs examples DESTINATION ${CMAKE_INSTALL_DOCDIR})
# The guides' commands name these files by their paths in the source tree.
install(DIRECTORY deploy DESTINATION ${CMAKE_INSTALL_DOCDIR} PATTERN debian EXCLUDE)
install(FILES bench/README.md DESTINATION ${CMAKE_INSTALL_DOCDIR}/bench)
install(FILES deploy/outrider.bash DESTINATION share/bash-completion/completions RENAME outrider)
install(DIRECTORY deploy/grafana deploy/prometheus DESTINATION share/outrider)
# The manual page comes from the program's --help, so it is made at install time.
install(CODE "
  execute_process(COMMAND \"${CMAKE_SOURCE_DIR}/scripts/lib/manual-page\" ${CMAKE_CROSSCOMPILING_EMULATOR} \"$<TARGET_FILE:outrider>\"
                  COMMAND gzip -9n
                  OUTPUT_FILE \"${CMAKE_BINARY_DIR}/outrider.1.gz\" COMMAND_ERROR_IS_FATAL ANY)
  execute_process(COMMAND gzip -9nc \"${CMAKE_BINARY_DIR}/changelog\"
                  OUTPUT_FILE \"${CMAKE_BINARY_DIR}/changelog.gz\" COMMAND_ERROR_IS_FATAL ANY)")
install(FILES ${CMAKE_BINARY_DIR}/outrider.1.gz DESTINATION ${CMAKE_INSTALL_MANDIR}/man1)
install(FILES ${CMAKE_BINARY_DIR}/changelog.gz DESTINATION ${CMAKE_INSTALL_DOCDIR})
install(CODE "set(source \"${CMAKE_SOURCE_DIR}\")
              set(build \"${CMAKE_BINARY_DIR}\")
              set(bin \"${CMAKE_INSTALL_BINDIR}\")
              set(docs \"${CMAKE_INSTALL_DOCDIR}\")
              set(etc \"${CMAKE_INSTALL_SYSCONFDIR}\")")
install(SCRIPT cmake/install_docs.cmake)
install(SCRIPT cmake/install_service.cmake)
install(FILES deploy/outrider.socket DESTINATION lib/systemd/system)

# The licenses of the linked libraries, as Debian's packages state them.
string(REGEX MATCH "^[0-9]+" compiler "${CMAKE_CXX_COMPILER_VERSION}")
set(notices "outrider contains the following libraries.\n")
foreach(package libuv1-dev libllhttp-dev libnghttp2-dev libc-ares-dev libhiredis-dev libprotobuf-dev zlib1g-dev libxxhash-dev libssl-dev
                libsimdjson-dev libspdlog-dev libfmt-dev libtomlplusplus-dev libcli11-dev nlohmann-json3-dev libyaml-dev libzstd-dev
                libpq-dev libstdc++-${compiler}-dev libc6-dev)
  set(copyright /usr/share/doc/${package}/copyright)
  if(package STREQUAL "libllhttp-dev")
    set(copyright ${LLHTTP_LICENSE})
  endif()
  if(EXISTS "${copyright}")
    file(READ ${copyright} text)
    string(APPEND notices "\n==== ${package} ====\n\n${text}")
  endif()
endforeach()
file(WRITE ${CMAKE_BINARY_DIR}/NOTICES "${notices}")

set(CPACK_GENERATOR DEB)
set(CPACK_SET_DESTDIR ON)
set(CPACK_INSTALL_PREFIX /usr)
set(CPACK_STRIP_FILES ON)
set(CPACK_PACKAGE_DESCRIPTION_SUMMARY "Sidecar proxy: safe retries, and restarts that no client notices")
set(CPACK_PACKAGE_DESCRIPTION "Outrider runs beside each instance of a service. It remembers idempotency keys,
so that a retried request takes effect once, and holds requests while the
service restarts. The package enables and starts no service.")
set(CPACK_DEBIAN_FILE_NAME DEB-DEFAULT)
set(CPACK_DEBIAN_PACKAGE_SECTION net)
set(CPACK_DEBIAN_PACKAGE_SHLIBDEPS ON)  # needs dpkg-dev and file
file(GLOB CPACK_DEBIAN_PACKAGE_CONTROL_EXTRA ${CMAKE_SOURCE_DIR}/deploy/debian/*)
# The file modes in the package must not depend on the umask that the clone was made with.
set(CPACK_DEBIAN_PACKAGE_CONTROL_STRICT_PERMISSION ON)
include(CPack)
